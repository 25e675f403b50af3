//! `hotspare history`.

mod report;

use std::fmt::Write as _;
use std::io::Write;
use std::path::PathBuf;

use clap::ValueEnum as _;
use hotspare_api::client::{Client, ClientArgs, Reply};
use hotspare_api::document::OngoingOutage;
use hotspare_api::responses::HistoryDoc;
use hotspare_api::{Exit, time};
use hotspare_cluster_core::history::{
    CandidateReason, CompleteSince, HistoryEvent, Incident, Outage, OutageKind, Phases,
};
use hotspare_cluster_core::operation::Operation;
use hotspare_types::printable;
use hotspare_types::sensors::device_table::TableChange;
use hotspare_types::units::age;
use hotspare_types::{PartitionId, WallTime};
use serde_json::{Map, Value};

use crate::failure::{CommandResult, Failure};
use crate::table::{json_name, list, print_reply, quorum_warning};

const EVENTS_DEFAULT: u32 = 20;
const EVENTS_PER_PAGE: u32 = 1000;
const PARTITIONS_LISTED: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Kind {
    /// One line for each fault or operation that stopped partitions.
    Outage,
    /// First actives of a new cluster.
    Initial,
    /// Failovers.
    Failover,
    /// Switchovers.
    Switchover,
    /// Data that Kafka lost or changed, the repairs, and resets of devices.
    Incident,
    /// Periods in which partitions processed nothing, such as Kafka outages.
    Standstill,
    /// Every change with who and why, such as drains, pauses, settings, devices, upgrades and drills.
    Operation,
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct HistoryArgs {
    #[command(flatten)]
    pub client: ClientArgs,
    /// Show only this partition.
    #[arg(long, value_name = "P")]
    pub partition: Option<u32>,
    /// Show only this kind of change.
    #[arg(long, value_enum)]
    pub kind: Option<Kind>,
    /// Show only what began since then: a duration before now such as 7d, a date (UTC), or a time such as 2026-03-01T14:00:00Z.
    #[arg(long, value_name = "TIME", value_parser = time::parse)]
    pub since: Option<WallTime>,
    /// Show only what began before then. A date means its start.
    #[arg(long, value_name = "TIME", value_parser = time::parse)]
    pub until: Option<WallTime>,
    /// With --out: the availability to meet, in percent.
    #[arg(long, value_name = "PERCENT", default_value = "99.9", value_parser = parse_objective, requires = "report")]
    pub objective: f64,
    /// Number of entries of each kind to show, newest first [default: 20, or all with --since].
    #[arg(short = 'n', long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub limit: Option<u32>,
    /// Write a report of the period to this HTML file: verdicts, outages, drills and changes.
    #[arg(long = "out", value_name = "FILE", conflicts_with_all = ["limit", "verbose"])]
    pub report: Option<PathBuf>,
    /// Also show the evidence, the phases, the candidates that were not chosen, and each changed setting.
    #[arg(short, long)]
    pub verbose: bool,
}

fn parse_objective(text: &str) -> Result<f64, &'static str> {
    let percent = text.trim_end_matches('%').parse().ok();
    percent.filter(|percent| (50.0..=100.0).contains(percent)).ok_or("write a percentage from 50 to 100, such as 99.95")
}

/// For example `244 ms  failover  hotspare-1: process_dead  partition 0, 1`.
pub(crate) fn describe_outage(outage: &Outage) -> String {
    let Outage { duration_ms: ms, cause, .. } = outage;
    let node = outage.node.as_ref().map(|node| format!("{node}: ")).unwrap_or_default();
    let partitions = describe_partitions(&Vec::from_iter(outage.partitions.iter().copied()));
    let caught_up = outage.caught_up_ms.map(|ms| format!("  input caught up after {}", took(ms))).unwrap_or_default();
    let protected = outage.protected_ms.map(|ms| format!("  protected after {}", took(ms))).unwrap_or_default();
    let drill = if outage.drill { "  drill" } else { "" };
    format!("{}  {}  {node}{cause}  {partitions}{caught_up}{protected}{drill}", took(*ms), outage.kind.name())
}

/// For example `nothing is processed on partition 0, 1, for 12s so far`.
pub(crate) fn describe_ongoing(outage: &OngoingOutage) -> String {
    format!(
        "nothing is processed on {}, for {} so far",
        describe_partitions(&outage.partitions),
        age(outage.duration_ms)
    )
}

fn took(ms: f64) -> String {
    if ms < 10_000.0 { format!("{ms:.0} ms") } else { format!("{:.0} s", ms / 1000.0) }
}

fn describe_partitions(partitions: &[PartitionId]) -> String {
    match partitions.len() {
        ..=PARTITIONS_LISTED => format!("partition {}", list(partitions)),
        count => format!("{count} partitions"),
    }
}

fn operation_lines(operation: &Operation, verbose: bool) -> String {
    let Operation { id, by, reason, .. } = operation;
    let line = format!("operation   {id}  {}  by {by}  {}  {reason}", operation.summary(), operation.outcome());
    with_details(&line, &if verbose { operation.details() } else { Vec::new() })
}

fn device_lines(change: &TableChange, verbose: bool) -> String {
    let line = format!("devices     {change}  by {}  {}", change.by, change.reason);
    with_details(&line, if verbose { &change.examples } else { &[] })
}

fn with_details(line: &str, changes: &[String]) -> String {
    let changes = changes.iter().map(|change| format!("\n       {}", printable(change)));
    printable(line.trim_end()).into_owned() + &changes.collect::<String>()
}

/// Merges the lists of a page into one, newest first.
fn render_page(page: &HistoryDoc, verbose: bool) -> String {
    let mut text = String::new();
    let mut events = page.events.as_slice();
    let incidents = page.incidents.iter().map(|Incident { at, node, partition, kind, detail }| {
        (*at, format!("incident    partition {partition}  {node}  {}  {detail}", kind.name()))
    });
    // The event of a single switchover says it all.
    let adds = |it: &&Outage| events.is_empty() || it.kind != OutageKind::Switchover || it.events.len() > 1;
    let is_over = |it: &&Outage| {
        page.ongoing_outage.as_ref().is_none_or(|ongoing| it.kind != OutageKind::Standstill || it.until <= ongoing.at)
    };
    let outages = page.outages.iter().filter(adds).filter(is_over).map(|it| (it.at, describe_outage(it)));
    let ongoing = page.ongoing_outage.iter().map(|it| (it.at, format!("ongoing: {}", describe_ongoing(it))));
    let outages = ongoing.chain(outages).map(|(at, text)| (at, format!("outage      {text}")));
    let operations = page.operations.iter().map(|it| (it.at, operation_lines(it, verbose)));
    let devices = page.device_changes.iter().map(|change| (change.at, device_lines(change, verbose)));
    let mut lines: Vec<_> = incidents.chain(outages).chain(operations).chain(devices).collect();
    lines.sort_by_key(|(at, _)| std::cmp::Reverse(*at));
    for (at, line) in &lines {
        let (newer, older) = events.split_at(events.iter().take_while(|event| event.at >= *at).count());
        text.push_str(&render(newer, verbose));
        writeln!(text, "    -  {at}  {line}").ok();
        events = older;
    }
    text.push_str(&render(events, verbose));
    if text.is_empty() { "no events\n".to_owned() } else { text }
}

pub(crate) fn run(args: &HistoryArgs, out: &mut dyn Write) -> CommandResult {
    if let Some((since, until)) = args.since.zip(args.until)
        && since >= until
    {
        return Err(Failure::new(Exit::Usage, format!("--since {since} must be before --until {until}")));
    }
    if let Some(file) = &args.report {
        let HistoryArgs { since, until, partition, objective, .. } = *args;
        let kind = args.kind.and_then(|kind| kind.to_possible_value());
        let kind = kind.as_ref().map(clap::builder::PossibleValue::get_name);
        let request = report::Request { file, since, until, partition, kind, objective };
        let whole = get_all(&HistoryArgs { kind: None, partition: None, ..args.clone() })?;
        return report::write(&Client::new(&args.client), whole.document()?, &request, out);
    }
    let (reply, is_cut) = get(args)?;
    print_reply(&reply, args.client.format, out, |page: &HistoryDoc| {
        let missing = if is_cut {
            "older entries are not shown; raise -n, or choose a period with --since\n".to_owned()
        } else {
            describe_dropped(page.complete_since, args.kind, args.since)
        };
        quorum_warning(page.has_quorum) + &render_page(page, args.verbose) + &missing
    })
}

/// One line for each requested list that is not complete for the period.
fn describe_dropped(complete: CompleteSince, kind: Option<Kind>, since: Option<WallTime>) -> String {
    let requested = kind.map(|kind| if matches!(kind, Kind::Incident | Kind::Operation) { kind } else { Kind::Outage });
    let mut text = String::new();
    for (kind, name, complete_since) in [
        (Kind::Outage, "outages and events", complete.outages),
        (Kind::Incident, "incidents", complete.incidents),
        (Kind::Operation, "drills", complete.drills),
        (Kind::Operation, "changes of devices", complete.devices),
        (Kind::Operation, "other operations", complete.operations),
    ] {
        if let Some(time) = complete_since
            && since.is_none_or(|since| since < time)
            && requested.is_none_or(|requested| requested == kind)
        {
            writeln!(text, "{name} before {time} may be missing: the history keeps only the newest").ok();
        }
    }
    text
}

/// Returns the newest entries of each list within the period, and whether the period has more.
fn get(args: &HistoryArgs) -> Result<(Reply, bool), Failure> {
    if args.since.or(args.until).is_none() {
        let reply = Client::new(&args.client).get(&path(args, args.limit.unwrap_or(EVENTS_DEFAULT)))?;
        let is_cut = reply.document::<HistoryDoc>()?.next.is_some();
        return Ok((reply, is_cut));
    }
    let limit = args.limit.unwrap_or(if args.since.is_some() { u32::MAX } else { EVENTS_DEFAULT }) as usize;
    let period = args.since.unwrap_or_default()..args.until.unwrap_or(WallTime(i64::MAX));
    let start_of = |entry: &Value| entry["at"].as_str()?.parse::<WallTime>().ok();
    let reply = get_all(args)?;
    let mut page: Map<String, Value> = reply.document()?;
    let mut is_cut = false;
    for part in page.values_mut() {
        if let Some(list) = part.as_array_mut() {
            list.retain(|entry| start_of(entry).is_none_or(|at| period.contains(&at)));
            is_cut |= list.len() > limit;
            list.truncate(limit);
        } else if start_of(part) >= Some(period.end) {
            *part = Value::Null;
        }
    }
    Ok((Reply { body: Value::Object(page).to_string(), ..reply }, is_cut))
}

/// Returns all pages as one.
fn get_all(args: &HistoryArgs) -> Result<Reply, Failure> {
    let client = Client::new(&args.client);
    let path = path(args, EVENTS_PER_PAGE);
    let reply = client.get(&path)?;
    let mut all: Map<String, Value> = reply.document()?;
    while let Some(cursor) = all.get("next").and_then(Value::as_str) {
        let older = client.get(&format!("{path}&cursor={cursor}"))?.document()?;
        append_page(&mut all, older);
    }
    // The previous release has no cursor, and pages only its events.
    while !all.contains_key("complete_since")
        && let Some(oldest) = all.get("events").and_then(|events| events.as_array()?.last()?["seq"].as_u64())
    {
        let older: Map<String, Value> = client.get(&format!("{path}&before={oldest}"))?.document()?;
        if older.get("events").and_then(Value::as_array).is_none_or(Vec::is_empty) {
            break;
        }
        append_page(&mut all, older);
    }
    Ok(Reply { body: Value::Object(all).to_string(), ..reply })
}

/// Extends the lists. The other fields take the later response's values.
fn append_page(all: &mut Map<String, Value>, older: Map<String, Value>) {
    all.remove("next");
    for (name, part) in older {
        match (all.entry(name).or_insert(Value::Null), part) {
            (Value::Array(list), Value::Array(more)) => list.extend(more),
            (field, part) => *field = part,
        }
    }
}

fn path(args: &HistoryArgs, limit: u32) -> String {
    let mut path = format!("/v1/history?limit={limit}");
    if let Some(partition) = args.partition {
        path.push_str(&format!("&partition={partition}"));
    }
    if let Some(kind) = args.kind.and_then(|kind| kind.to_possible_value()) {
        path.push_str(&format!("&kind={}", kind.get_name()));
    }
    path
}

/// Renders one line per event. `verbose` adds the evidence for each decision.
#[must_use]
pub(crate) fn render(events: &[HistoryEvent], verbose: bool) -> String {
    let mut text = String::new();
    for event in events {
        line(&mut text, event);
        if verbose {
            details(&mut text, event);
        }
    }
    text
}

fn line(text: &mut String, event: &HistoryEvent) {
    let (kind, result) = (json_name(event.kind), json_name(event.result));
    let from = event.from.as_ref().map_or("none", |from| &from.slot.0);
    let total = event.downtime_ms().or(event.total_ms).map_or_else(|| "?".to_owned(), |ms| format!("{ms:.1}ms"));
    let drill = if event.drill { "  drill" } else { "" };
    let false_positive = if event.false_positive && !event.drill { "  false positive" } else { "" };
    writeln!(
        text,
        "{:>5}  {}  {kind:<10}  partition {}  epoch {}  {from} → {}  {}  {result}  {total}{drill}{false_positive}",
        event.seq,
        event.at,
        event.partition,
        event.epoch,
        event.to.slot,
        json_name(event.reason),
    )
    .ok();
}

fn details(text: &mut String, event: &HistoryEvent) {
    let mut detail = |what: &str, value: String| writeln!(text, "       {what}: {}", printable(&value)).ok();
    if let Some(by) = &event.by {
        detail("by", by.clone());
    }
    if let Some(operation) = event.operation {
        detail("operation", operation.to_string());
    }
    if let Some(why) = &event.withheld {
        detail("withheld", why.clone());
    }
    if let Some(pause) = event.pause_ms {
        detail("pause", format!("{pause:.1}ms"));
    }
    if event.cause() != json_name(event.reason) {
        detail("cause", event.cause().to_owned());
    }
    if !event.evidence.is_empty() {
        let one = |e: &hotspare_cluster_core::history::Evidence| {
            format!("{} seen by {} at {:.1}ms", e.what, e.seen_by, e.at_ms)
        };
        detail("evidence", event.evidence.iter().map(one).collect::<Vec<_>>().join(", "));
    }
    detail("phases", phases(&event.phases_ms));
    detail(
        "caught up",
        format!("{} changelog records, {} input records read again", event.records_caught_up, event.readings_replayed),
    );
    if let Some(ms) = event.input_catch_up_ms {
        detail("input caught up", format!("{ms}ms after the first commit"));
    }
    if !event.passed_over.is_empty() {
        let one =
            |p: &hotspare_cluster_core::history::RejectedCandidate| format!("{} {}", p.slot, candidate(&p.reason));
        detail("passed over", event.passed_over.iter().map(one).collect::<Vec<_>>().join(", "));
    }
    if let Some(error) = &event.error {
        detail("error", error.clone());
    }
    if let Some(note) = &event.note {
        detail("note", note.clone());
    }
}

/// Renders the duration of each phase of a failover or switchover. Optional phases are omitted if they took no time.
pub(crate) fn phases(phases: &Phases) -> String {
    let Phases { prepare, last_commit, detect, held, elect, decide, fence, catch_up, first_output } = *phases;
    let planned = [("prepare", prepare), ("last commit", last_commit)];
    let found = [("detect", detect), ("held", held), ("elect", elect)];
    let sometimes = planned.into_iter().chain(found).filter(|(_, ms)| *ms > 0.0);
    let always = [("decide", decide), ("fence", fence), ("catch up", catch_up), ("first output", first_output)];
    sometimes.chain(always).map(|(name, ms)| format!("{name} {ms:.1}ms")).collect::<Vec<_>>().join("  ")
}

fn candidate(reason: &CandidateReason) -> String {
    match reason {
        CandidateReason::Behind { applied, best } => {
            format!("behind (applied {applied}, best {best})")
        }
        other => other.name().to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event() -> HistoryEvent {
        serde_json::from_str(
            r#"{"seq":118,"kind":"failover","reason":"process_dead","partition":3,"epoch":43,"result":"success","by":null,
             "at":"2026-03-01T14:02:11.532Z","from":{"slot":"hotspare-1","node_id":4},"from_incarnation":7,
             "to":{"slot":"hotspare-0","node_id":3},
             "evidence":[{"seen_by":"hotspare-0","what":"connection_reset","at_ms":0.0},
                         {"seen_by":"hotspare-2","what":"reconnect_refused","at_ms":1.1}],
             "phases_ms":{"detect":1.3,"held":0,"elect":0,"decide":3.9,"fence":14.2,"catch_up":2.0,"first_output":22.7},
             "total_ms":45.9,"records_caught_up":212,"readings_replayed":940,
             "passed_over":[{"slot":"hotspare-2","node_id":57,"reason":"behind","applied":5,"best":9}],
             "false_positive":true,"error":null,"note":"rack 4"}"#,
        )
        .unwrap()
    }

    #[test]
    fn an_event_is_one_line() {
        assert_eq!(
            render(&[event()], false),
            "  118  2026-03-01T14:02:11.532Z  failover    partition 3  epoch 43  hotspare-1 → hotspare-0  process_dead  \
             success  45.9ms  false positive\n"
        );
    }

    #[test]
    fn incidents_and_events_are_merged_by_time() {
        let at = |ms| hotspare_types::WallTime(event().at.0 + ms);
        let incident = Incident { at: at(1), ..hotspare_api::fixture::incidents().remove(0) };
        let mut history = HistoryDoc {
            has_quorum: Some(true),
            ongoing_outage: None,
            events: vec![HistoryEvent { seq: 119, at: at(2), ..event() }, event()],
            incidents: vec![incident],
            standstills: Vec::new(),
            outages: Outage::all([&event()], []),
            operations: Vec::new(),
            device_changes: Vec::new(),
            complete_since: CompleteSince::default(),
            next: None,
        };
        let text = render_page(&history, false);
        assert_eq!(text.lines().map(|line| line[..5].trim()).collect::<Vec<_>>(), ["119", "-", "118", "-"]);
        assert!(text.ends_with("outage      46 ms  failover  hotspare-1: process_dead  partition 3\n"), "{text}");
        assert!(text.contains("incident    partition 1  hotspare-0  changelog_reseeded  window 14:00"), "{text}");
        history.ongoing_outage =
            Some(OngoingOutage { at: at(3), duration_ms: 12_000, partitions: vec![PartitionId(1)] });
        let text = render_page(&history, false);
        assert!(
            text.lines().next().unwrap().ends_with("nothing is processed on partition 1, for 12s so far"),
            "{text}"
        );
    }

    #[test]
    fn a_list_that_was_trimmed_within_the_period_is_named() {
        let complete = CompleteSince { drills: Some(WallTime(5_000)), ..CompleteSince::default() };
        let note = "drills before 1970-01-01T00:00:05.000Z may be missing: the history keeps only the newest\n";
        for (kind, since, expected) in [
            (None, None, note),
            (Some(Kind::Operation), Some(4_999), note),
            (None, Some(5_000), ""),
            (Some(Kind::Failover), None, ""),
        ] {
            assert_eq!(describe_dropped(complete, kind, since.map(WallTime)), expected, "{kind:?} {since:?}");
        }
    }

    #[test]
    fn a_later_page_extends_each_list() {
        let page = |text| serde_json::from_str::<Map<String, Value>>(text).unwrap();
        let mut all = page(r#"{"events": [3], "operations": [9, 8], "device_changes": [1], "next": "a"}"#);
        append_page(&mut all, page(r#"{"events": [], "operations": [7], "next": null}"#));
        assert_eq!(all, page(r#"{"events": [3], "operations": [9, 8, 7], "device_changes": [1], "next": null}"#));
    }

    #[test]
    fn verbose_adds_the_evidence() {
        let text = render(&[event()], true);
        let details: Vec<&str> = text.lines().skip(1).map(str::trim).collect();
        assert_eq!(
            details,
            [
                "evidence: connection_reset seen by hotspare-0 at 0.0ms, reconnect_refused seen by hotspare-2 at 1.1ms",
                "phases: detect 1.3ms  decide 3.9ms  fence 14.2ms  catch up 2.0ms  first output 22.7ms",
                "caught up: 212 changelog records, 940 input records read again",
                "passed over: hotspare-2 behind (applied 5, best 9)",
                "note: rack 4",
            ]
        );
    }

    #[test]
    fn an_unknown_duration_is_a_question_mark() {
        let event = HistoryEvent {
            total_ms: None,
            result: hotspare_cluster_core::history::EventResult::Pending,
            from: None,
            ..event()
        };
        let line = render(&[event], false);
        assert!(line.contains("none → hotspare-0  process_dead  pending  ?"), "{line}");
    }
}
