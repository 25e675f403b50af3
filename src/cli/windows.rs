//! `hotspare windows`.

use std::collections::BTreeSet;
use std::io::{self, Write};

use hotspare_api::client::{Client, ClientArgs, ClientError, EXIT_DONE, EXIT_ERROR, Format};
use hotspare_node::http::windows::WindowsDoc;
use hotspare_types::units::Timespan;
use hotspare_types::{PartitionId, WallTime};
use serde::Deserialize;

use crate::table::{Align, age, or_unknown, table};

#[derive(Clone, Debug, clap::Args)]
pub struct WindowsArgs {
    #[command(flatten)]
    pub client: ClientArgs,
    /// The device name, as it appears in the outputs.
    pub device: String,
    /// Show only this metric.
    #[arg(long, value_name = "METRIC")]
    pub metric: Option<String>,
    /// Maximum age of the data.
    #[arg(long, value_name = "DURATION", default_value = "1s")]
    pub max_age: Timespan,
}

#[derive(Deserialize)]
struct WindowRow {
    metric: String,
    #[serde(default)]
    window: Option<String>,
    window_start_ms: i64,
    window_end_ms: i64,
    count: u64,
    mean: Option<f64>,
    min: f64,
    max: f64,
    last: f64,
    last_ms: i64,
}

pub fn run(args: &WindowsArgs, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<u8> {
    let found = match find(args) {
        Ok(found) => found,
        Err(error) => {
            writeln!(err, "{error}")?;
            return Ok(error.exit_code());
        }
    };
    if args.client.format == Format::Json {
        writeln!(out, "{}", serde_json::to_string(&found)?)?;
    } else {
        out.write_all(render(&found)?.as_bytes())?;
    }
    if !found.complete {
        writeln!(err, "partition {} did not answer; `hotspare status` says why", list(&found.missing))?;
        return Ok(EXIT_ERROR);
    }
    if found.partitions.iter().all(|partition| partition.windows.is_empty()) {
        writeln!(err, "{:?} has no open window. `hotspare outputs` prints closed windows", args.device)?;
    }
    Ok(EXIT_DONE)
}

/// Queries one node, then the nodes that hold the partitions missing from its response.
fn find(args: &WindowsArgs) -> Result<WindowsDoc, ClientError> {
    let mut query = form_urlencoded::Serializer::new(String::new());
    query.append_pair("device", &args.device).append_pair("max_age", &args.max_age.to_string());
    if let Some(metric) = &args.metric {
        query.append_pair("metric", metric);
    }
    let path = format!("/v1/windows?{}", query.finish());
    let mut found: WindowsDoc = Client::new(&args.client).get(&path)?.document()?;
    let (mut waiting, mut asked) = (found.elsewhere.clone(), BTreeSet::new());
    while let Some(server) = waiting.pop().filter(|_| !found.missing.is_empty()) {
        if !asked.insert(server.clone()) {
            continue;
        }
        let client = ClientArgs { servers: vec![server], ..args.client.clone() };
        // Ignore the error, because another node may hold the same partitions.
        let Ok(more) = Client::new(&client).get(&path).and_then(|answer| answer.document::<WindowsDoc>()) else {
            continue;
        };
        for partition in more.partitions {
            if let Some(place) = found.missing.iter().position(|missing| *missing == partition.partition) {
                found.missing.swap_remove(place);
                found.partitions.push(partition);
            }
        }
        waiting.extend(more.elsewhere);
    }
    found.complete = found.missing.is_empty();
    found.partitions.sort_by_key(|partition| partition.partition);
    Ok(found)
}

fn list(partitions: &[PartitionId]) -> String {
    partitions.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// Renders the windows sorted by metric and start time.
fn render(found: &WindowsDoc) -> serde_json::Result<String> {
    use Align::{Left, Right};
    let columns = [
        ("METRIC", Left),
        ("WINDOW", Left),
        ("FROM", Left),
        ("TO", Left),
        ("COUNT", Right),
        ("MEAN", Right),
        ("MIN", Right),
        ("MAX", Right),
        ("LAST", Right),
        ("LAST AT", Left),
        ("AGE", Right),
    ];
    let mut rows = Vec::new();
    for partition in &found.partitions {
        for window in &partition.windows {
            let shown: WindowRow = serde_json::from_str(window.get())?;
            rows.push((shown, partition.as_of.age_ms));
        }
    }
    rows.sort_by(|(a, _), (b, _)| {
        (&a.metric, &a.window, a.window_start_ms).cmp(&(&b.metric, &b.window, b.window_start_ms))
    });
    let row = |(shown, age_ms): &(WindowRow, u64)| {
        vec![
            shown.metric.clone(),
            shown.window.clone().unwrap_or_else(|| "-".to_owned()),
            WallTime(shown.window_start_ms).to_string(),
            WallTime(shown.window_end_ms).to_string(),
            shown.count.to_string(),
            or_unknown(shown.mean, |mean| mean.to_string()),
            shown.min.to_string(),
            shown.max.to_string(),
            shown.last.to_string(),
            WallTime(shown.last_ms).to_string(),
            age(*age_ms),
        ]
    };
    Ok(if rows.is_empty() { String::new() } else { table(&columns, &rows.iter().map(row).collect::<Vec<_>>()) })
}
