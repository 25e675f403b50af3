//! `hotspare alarms`.

use std::collections::BTreeSet;
use std::io::Write;
use std::time::Duration;

use hotspare_api::Exit;
use hotspare_api::client::{Client, ClientArgs, ClientError, Format};
use hotspare_api::document::StatusDoc;
use hotspare_api::responses::{AlarmDoc, AlarmsDoc};
use hotspare_config::Config;
use hotspare_kafka::{Event, Topic};
use hotspare_types::{PartitionId, WallTime};

use crate::failure::{CommandResult, Failure};
use crate::table::{Align, list, table};
use crate::tail::{RETRY_DELAY, Start, Tail};

/// How far the list of open alarms may be behind the topic.
const AGE_MAX: Duration = Duration::from_secs(1);
const COLUMNS: [&str; 7] = ["TIME", "STATE", "ALARM", "DEVICE", "METRIC", "VALUE", "REASON"];

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct AlarmsArgs {
    #[command(flatten)]
    pub client: ClientArgs,
    /// After the open alarms, print each new event until Ctrl-C. Reads the alarm topic, and so needs the configuration.
    #[arg(short, long)]
    pub follow: bool,
    /// Show only the rule of this name.
    #[arg(long, value_name = "NAME")]
    pub alarm: Option<String>,
    /// Show only this device.
    #[arg(long, value_name = "NAME")]
    pub device: Option<String>,
}

/// An event, and its text.
type Alarm = (AlarmDoc, String);

/// `config` is given with `--follow`.
pub(crate) fn run(
    args: &AlarmsArgs,
    config: Option<&Config>,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> CommandResult {
    let status: StatusDoc = Client::new(&args.client).get("/v1/status")?.document()?;
    if status.open_alarms.is_none() {
        writeln!(err, "the cluster reports no alarm rule. To add one, see docs/guide/alarms.md")?;
        return Ok(Exit::Error);
    }
    // Find the end of the topic first, so that no event falls between the list and the stream.
    let reader = config.map(open_topic).transpose()?;
    if reader.is_some() {
        std::thread::sleep(AGE_MAX);
    }
    let (mut open, mut missing, mut failure) = (Vec::new(), Vec::new(), String::new());
    for partition in status.partitions.iter().map(|it| it.partition) {
        let holders = status.nodes.iter().filter_map(|node| node.http_address.clone());
        let others = holders.map(|server| ClientArgs { servers: vec![server], ..args.client.clone() });
        let ask = |it| open_alarms(args, &it, partition).map_err(|error| failure = error.to_string()).ok();
        match [args.client.clone()].into_iter().chain(others).find_map(ask) {
            Some(alarms) => open.extend(alarms),
            None => missing.push(partition),
        }
    }
    open.sort_by(|(a, _), (b, _)| (a.time_ms, &a.alarm, &a.device).cmp(&(b.time_ms, &b.alarm, &b.device)));
    match args.client.format {
        Format::Json => open.iter().try_for_each(|(_, text)| writeln!(out, "{text}"))?,
        _ if open.is_empty() => writeln!(err, "no open alarm")?,
        _ => {
            let rows: Vec<_> = open.iter().map(|(alarm, _)| row(alarm)).collect();
            out.write_all(table(&COLUMNS.map(|title| (title, Align::Left)), &rows).as_bytes())?;
        }
    }
    if !missing.is_empty() {
        writeln!(err, "no node responded for partition {}: {failure}", list(&missing))?;
        return Ok(Exit::Error);
    }
    let ids = open.into_iter().map(|(alarm, _)| alarm.id).collect();
    reader.map_or(Ok(Exit::Done), |reader| follow(args, reader, ids, out, err))
}

fn open_alarms(args: &AlarmsArgs, client: &ClientArgs, partition: PartitionId) -> Result<Vec<Alarm>, ClientError> {
    let (client, mut alarms, mut cursor) = (Client::new(client), Vec::new(), None);
    loop {
        let mut query = form_urlencoded::Serializer::new(String::new());
        for (name, value) in [("alarm", &args.alarm), ("device", &args.device), ("cursor", &cursor)] {
            query.extend_pairs(value.iter().map(|value| (name, value)));
        }
        let path = format!("/v1/alarms?partition={partition}&max_age={}ms&{}", AGE_MAX.as_millis(), query.finish());
        let page: AlarmsDoc = client.get(path.trim_end_matches('&'))?.document()?;
        alarms.extend(page.alarms.iter().filter_map(|text| parse(text.get().as_bytes())));
        cursor = page.next;
        if cursor.is_none() {
            return Ok(alarms);
        }
    }
}

fn parse(text: &[u8]) -> Option<Alarm> {
    Some((serde_json::from_slice(text).ok()?, String::from_utf8_lossy(text).into_owned()))
}

fn row(alarm: &AlarmDoc) -> Vec<String> {
    let AlarmDoc { alarm: rule, state, reason, device, metric, value, .. } = alarm;
    let (time, value) = (WallTime(alarm.time_ms).to_string(), value.map(|value| value.to_string()));
    let cells = [Some(&time), Some(state), Some(rule), Some(device), metric.as_ref(), value.as_ref(), Some(reason)];
    cells.map(|cell| cell.map_or("-", String::as_str).to_owned()).into()
}

/// Opens all partitions of the alarm topic at their end.
fn open_topic(config: &Config) -> Result<Tail, Failure> {
    let missing =
        || format!("topic \"{}\" does not exist. Repair: use the cluster's configuration", config.topics.alarms);
    Tail::open(config, Topic::Alarms, Start::Latest)?.ok_or_else(|| Failure::other(missing()))
}

/// Prints the events that change the set of open alarms. The first few may already be part of the list.
fn follow(
    args: &AlarmsArgs,
    mut reader: Tail,
    mut open: BTreeSet<String>,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> CommandResult {
    let is_wanted = |wanted: &Option<String>, name: &String| wanted.as_ref().is_none_or(|wanted| wanted == name);
    loop {
        out.flush()?;
        let mut events = Vec::new();
        let polled = reader.poll(|event| {
            if let Event::Record(_, record) = event {
                events.extend(record.value.and_then(parse));
            }
        });
        events.retain(|(event, _)| is_wanted(&args.alarm, &event.alarm) && is_wanted(&args.device, &event.device));
        for (event, text) in events {
            let is_news = if event.state == "raised" { open.insert(event.id.clone()) } else { open.remove(&event.id) };
            if is_news {
                writeln!(out, "{}", if args.client.format == Format::Json { text } else { row(&event).join("  ") })?;
            }
        }
        if let Err(error) = polled {
            writeln!(err, "{error}")?;
            std::thread::sleep(RETRY_DELAY);
        }
    }
}
