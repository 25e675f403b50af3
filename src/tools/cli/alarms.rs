//! `hotspare alarms`.

use std::collections::BTreeSet;
use std::io::Write;
use std::time::Duration;

use hotspare_api::Exit;
use hotspare_api::client::{Client, ClientArgs, ClientError, Format};
use hotspare_api::document::StatusDoc;
use hotspare_api::input_lag::InputLag;
use hotspare_api::responses::{AlarmDoc, AlarmsDoc};
use hotspare_config::Config;
use hotspare_kafka::Topic;
use hotspare_types::units::age;
use hotspare_types::{PartitionId, Problem, WallTime, printable};

use crate::failure::{CommandResult, Failure};
use crate::table::{Align, list, outdated, table};
use crate::tail::{KafkaTail, NodeTail, RETRY_DELAY, Start, Tail};

/// How far the list of open alarms may be behind the topic.
const AGE_MAX: Duration = Duration::from_secs(1);
/// The `max_age` that accepts the last known state.
const ANY_AGE: Duration = Duration::from_hours(365 * 24);
const COLUMNS: [&str; 8] = ["TIME", "STATE", "ALARM", "DEVICE", "METRIC", "VALUE", "REASON", "LABELS"];

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct AlarmsArgs {
    #[command(flatten)]
    pub client: ClientArgs,
    /// After the open alarms, print each new event until Ctrl-C. Reads Kafka if there is a configuration, else asks a node.
    #[arg(short, long)]
    pub follow: bool,
    /// Show only the rule of this name.
    #[arg(long, value_name = "NAME")]
    pub alarm: Option<String>,
    /// Show only this device.
    #[arg(long, value_name = "NAME")]
    pub device: Option<String>,
    /// Instead of the open alarms, print the events that were published since then: a duration before now such as 2h, a date
    /// (UTC), or a time.
    #[arg(long, value_name = "TIME", value_parser = hotspare_api::time::parse)]
    pub since: Option<WallTime>,
    /// Send a test event from this machine to each receiver of the configuration, and check the ACL for delivery. With --alarm, the event has
    /// the name and the labels of that rule, so that it takes the rule's route.
    #[arg(long, conflicts_with_all = ["follow", "since"])]
    pub send_test: bool,
    /// Show only alarms with this label, such as site=north. With --send-test, add it to the event. Can be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_label)]
    pub label: Vec<(String, String)>,
    /// Resolve the alerts of a retired or renamed cluster, in each Alertmanager of the configuration. Alerts whose alarms are open
    /// in the configured cluster keep firing.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["follow", "alarm", "device", "label", "since", "send_test"])]
    pub resolve_cluster: Option<String>,
    /// If that cluster has sent its alerts recently, wait until it has missed two rounds, instead of failing at once.
    #[arg(long, requires = "resolve_cluster")]
    pub force: bool,
}

fn parse_label(text: &str) -> Result<(String, String), &'static str> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("write a label as NAME=VALUE"),
    }
}

impl AlarmsArgs {
    fn selects(&self, event: &AlarmDoc) -> bool {
        // A `cleared` event goes with its `raised` event, even if the device has changed its labels.
        let earlier = if event.state == "cleared" { event.raised_labels.as_ref() } else { None };
        let has_label = |(name, wanted): &(String, String)| {
            let mut values =
                earlier.into_iter().chain([&event.labels]).map(|labels| labels.get(name).and_then(Option::as_deref));
            values.any(|value| value.unwrap_or_default() == wanted)
        };
        self.alarm.iter().all(|name| *name == event.alarm)
            && self.device.iter().all(|name| *name == event.device)
            && self.label.iter().all(has_label)
    }

    /// Returns `None` if a filter excludes the event.
    fn list(&self, event: AlarmDoc, text: &[u8]) -> Option<Listed> {
        if !self.selects(&event) {
            return None;
        }
        let printed = match self.client.format {
            Format::Json => vec![String::from_utf8_lossy(text).into_owned()],
            Format::Table => row(&event),
        };
        let AlarmDoc { id, state, time_ms, alarm: rule, device, .. } = event;
        Some(Listed { id, is_raised: state == "raised", time_ms, rule, device, printed })
    }

    /// Fails if `--alarm` names no rule.
    fn check_rule(&self, status: &StatusDoc) -> Result<(), Failure> {
        let rules = &status.alarm_rules;
        match self.alarm.as_ref().filter(|name| !rules.is_empty() && !rules.contains(name)) {
            Some(name) => {
                Err(Failure::other(format!("there is no alarm rule {name:?}. The rules are: {}", rules.join(", "))))
            }
            None => Ok(()),
        }
    }
}

/// The parts of an event that are needed to sort and print it. Whole events take too much memory in a large fleet.
struct Listed {
    id: String,
    is_raised: bool,
    time_ms: i64,
    rule: String,
    device: String,
    /// The cells of the table row. With JSON output, the only element is the event's text.
    printed: Vec<String>,
}

/// The open alarms, as far as they are known.
#[derive(Default)]
struct AlarmList {
    selected: Vec<Listed>,
    /// `count` and `label_names` also cover the alarms that the filters exclude.
    count: usize,
    label_names: BTreeSet<String>,
    missing: Vec<PartitionId>,
    age_ms: u64,
}

/// `config` is given with `--follow` or `--since`, if there is one.
pub(crate) fn run(
    args: &AlarmsArgs,
    config: Option<&Config>,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> CommandResult {
    let status: StatusDoc = Client::new(&args.client).get("/v1/status")?.document()?;
    let config = config.filter(|config| config.cluster.name == status.cluster);
    if let Some(warning) = status.input_lag.and_then(InputLag::warning) {
        writeln!(err, "warning: {warning}, and so are the alarms")?;
    }
    if let Some(since) = args.since {
        return look_back(args, open_topic(args, config, Start::Since(since))?, &status, out, err);
    }
    args.check_rule(&status)?;
    if status.open_alarms.is_none() && status.outdated_partitions.len() < status.partitions.len() {
        writeln!(err, "the cluster reports no alarm rule. To add one, see docs/guide/alarms.md")?;
        return Ok(Exit::Error);
    }
    for finding in status.findings.iter().filter(|finding| {
        matches!(finding.code, Some(Problem::AlarmRuleFailing | Problem::MetricsMissing | Problem::InputSilent))
    }) {
        writeln!(err, "warning: {}", finding.text)?;
    }
    // Find the end of the topic first, so that no event falls between the list and the stream.
    let tail = args.follow.then(|| open_topic(args, config, Start::Latest)).transpose()?;
    if tail.is_some() {
        std::thread::sleep(AGE_MAX);
    }
    let mut found = open_alarms(args, &status, AGE_MAX)?;
    let is_current = found.missing.is_empty();
    if !is_current {
        found = open_alarms(args, &status, ANY_AGE)?;
    }
    let doubts = doubts(&found, is_current, &status);
    doubts.iter().try_for_each(|doubt| writeln!(err, "warning: {doubt}; `hotspare status` says why"))?;
    for (name, _) in &args.label {
        if found.count > 0 && !found.label_names.contains(name) {
            writeln!(err, "warning: none of {} open alarms has a label {name:?}", found.count)?;
        }
    }
    let mut open = found.selected;
    open.sort_by(|a, b| (a.time_ms, &a.rule, &a.device).cmp(&(b.time_ms, &b.rule, &b.device)));
    let ids = print(args, open, out)?;
    if ids.is_empty() && args.client.format != Format::Json {
        writeln!(
            err,
            "{}",
            if doubts.is_empty() { "no open alarm" } else { "it is not known whether an alarm is open" }
        )?;
    }
    if !is_current {
        return Ok(Exit::Error);
    }
    tail.map_or(Ok(Exit::Done), |tail| follow(args, tail, Some(BTreeSet::from_iter(ids)), out, err))
}

/// Prints the events up to the end of the topic, by time.
fn look_back(
    args: &AlarmsArgs,
    mut tail: Box<dyn Tail>,
    status: &StatusDoc,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> CommandResult {
    let mut events = Vec::new();
    while !tail.has_reached_end() {
        tail.poll(&mut |_, value| events.extend(parse(value).and_then(|event| args.list(event, value))))?;
    }
    if events.is_empty() {
        // A rule that was removed can still have events.
        args.check_rule(status)?;
        writeln!(err, "no alarm event in that time")?;
    }
    events.sort_by_key(|event| event.time_ms);
    print(args, events, out)?;
    if args.follow { follow(args, tail, None, out, err) } else { Ok(Exit::Done) }
}

/// Returns the ids of the events.
fn print(args: &AlarmsArgs, events: Vec<Listed>, out: &mut dyn Write) -> std::io::Result<Vec<String>> {
    let (ids, rows): (Vec<_>, Vec<_>) = events.into_iter().map(|event| (event.id, event.printed)).unzip();
    if args.client.format == Format::Json || rows.is_empty() {
        rows.iter().flatten().try_for_each(|text| writeln!(out, "{text}"))?;
    } else {
        out.write_all(table(&COLUMNS.map(|title| (title, Align::Left)), &rows).as_bytes())?;
    }
    Ok(ids)
}

/// The reasons why the list may not show the present.
fn doubts(found: &AlarmList, is_current: bool, status: &StatusDoc) -> Vec<String> {
    let mut doubts = Vec::new();
    if !found.missing.is_empty() {
        doubts.push(format!("this list is incomplete: no node responded for partition {}", list(&found.missing)));
    }
    if !is_current && found.missing.len() < status.partitions.len() {
        doubts.push(format!("this is the last known state, up to {} old", age(found.age_ms)));
    }
    if is_current {
        doubts.extend(outdated(&status.outdated_partitions));
    }
    doubts
}

fn open_alarms(args: &AlarmsArgs, status: &StatusDoc, max_age: Duration) -> Result<AlarmList, ClientError> {
    let mut query = form_urlencoded::Serializer::new(String::new());
    for (name, value) in [("alarm", &args.alarm), ("device", &args.device)] {
        query.extend_pairs(value.iter().map(|value| (name, value)));
    }
    query.append_pair("max_age", &format!("{}ms", max_age.as_millis()));
    let path = format!("/v1/alarms?{}", query.finish());
    match read_pages(args, &path) {
        Err(ClientError::Refused { status: 503, .. }) => {
            Ok(AlarmList { missing: status.partitions.iter().map(|it| it.partition).collect(), ..AlarmList::default() })
        }
        result => result,
    }
}

fn read_pages(args: &AlarmsArgs, path: &str) -> Result<AlarmList, ClientError> {
    let client = Client::new(&args.client);
    let mut found = AlarmList::default();
    let mut next = Some(path.to_owned());
    while let Some(current) = next {
        let page: AlarmsDoc = client.get(&current)?.document()?;
        for text in page.alarms.iter().map(|text| text.get().as_bytes()) {
            let Some(event) = parse(text) else { continue };
            found.count += 1;
            found.label_names.extend(event.labels.keys().cloned());
            found.selected.extend(args.list(event, text));
        }
        found.missing.extend(page.missing);
        found.age_ms = found.age_ms.max(page.age_ms.unwrap_or(0));
        next = page.next.map(|cursor| format!("{path}&cursor={cursor}"));
    }
    Ok(found)
}

fn parse(text: &[u8]) -> Option<AlarmDoc> {
    serde_json::from_slice(text).ok()
}

fn row(alarm: &AlarmDoc) -> Vec<String> {
    let AlarmDoc { alarm: rule, state, reason, device, metric, value, .. } = alarm;
    let time = WallTime(alarm.time_ms).to_string();
    let value = value.map(|value| value.to_string()).or_else(|| alarm.latest_text());
    let heard = if reason == "silence" { format!(", last heard {}", WallTime(alarm.since_ms)) } else { String::new() };
    let reason = &format!("{reason}{heard}{}", if alarm.history { " (history)" } else { "" });
    let labels = alarm.labels.iter().filter_map(|(name, value)| Some(format!("{name}={}", value.as_ref()?)));
    let labels = labels.reduce(|all, next| format!("{all} {next}"));
    let cells = [
        Some(&time),
        Some(state),
        Some(rule),
        Some(device),
        metric.as_ref(),
        value.as_ref(),
        Some(reason),
        labels.as_ref(),
    ];
    cells.map(|cell| printable(cell.map_or("-", String::as_str)).into_owned()).into()
}

/// Opens the alarm topic. Kafka comes first, because that stream outlasts any node.
fn open_topic(args: &AlarmsArgs, config: Option<&Config>, start: Start) -> Result<Box<dyn Tail>, Failure> {
    let kafka = config.map(|config| KafkaTail::open(config, Topic::Alarms, start)).transpose();
    if let Ok(Some(Some(tail))) = kafka {
        return Ok(Box::new(tail));
    }
    match NodeTail::open(&args.client, Topic::Alarms, start) {
        Ok(tail) => Ok(Box::new(tail)),
        Err(error) => Err(kafka.err().map_or_else(|| error.into(), Failure::from)),
    }
}

/// Prints each new event. The first few may already be part of a list of the `open` alarms, and are then left out.
fn follow(
    args: &AlarmsArgs,
    mut tail: Box<dyn Tail>,
    mut open: Option<BTreeSet<String>>,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> CommandResult {
    loop {
        out.flush()?;
        let mut events = Vec::new();
        let polled = tail.poll(&mut |_, value| events.extend(parse(value).and_then(|event| args.list(event, value))));
        for Listed { id, is_raised, printed, .. } in events {
            let is_news = open.as_mut().is_none_or(|open| if is_raised { open.insert(id) } else { open.remove(&id) });
            if is_news {
                writeln!(out, "{}", printed.join("  "))?;
            }
        }
        if let Err(failure) = polled {
            failure.print(out, err);
            std::thread::sleep(RETRY_DELAY);
        }
    }
}
