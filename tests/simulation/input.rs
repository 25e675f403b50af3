//! The configuration and input records of the simulated nodes.

use std::path::Path;

use base64::Engine as _;
use hotspare_config::Config;
use hotspare_kafka::model::NewRecord;
use hotspare_os::simulation::HostId;
use hotspare_os::simulation::faults::Dice;

use crate::absences::Absence;
use crate::heartbeats::Heartbeats;
use crate::kafka::BEGIN_MS;
use crate::operators::TOKEN;
use crate::world::zones::Site;
use crate::world::{NAMES, Shape, Trial};
use hotspare_fleet::messy::Messy;

/// The hosts' addresses, in the order of their names.
pub const ADDRESSES: [&str; 12] = [
    "10.0.0.1",
    "10.0.0.2",
    "10.0.0.3",
    "10.0.0.4",
    "10.0.0.5",
    "10.0.0.6",
    "10.0.0.7",
    "10.0.0.8",
    "10.0.0.9",
    "10.0.0.10",
    "10.0.0.11",
    "10.0.0.12",
];
/// The event time of the first plain record.
pub const FIRST_MS: i64 = BEGIN_MS - 86_400_000;

/// Gives the same readings as the default mapping, so that the ledger applies. It fails on a value that is no number.
const EXPRESSIONS: &str = r#"allow_nan = true
skip_unmapped = true
device.expression = 'key.startsWith("d") ? string(base64.decode(base64.encode(bytes(key)))) : body.device_id'
keep = [{ expression = 'has(body.ts)' }]
value = [{ name = "value", expression = 'cel.bind(v, body.value, [v].map(x, x * 2).sum() / 2)', time_expression = 'body.ts' }]
"#;

/// A second metric, which few records have, and the rules that combine both.
const VALVE: &str = "value = [{ name = 'value', pointer = '/value' }, { name = 'valve', pointer = '/valve' }]\n";
const VALVE_ALARMS: &str = "[[alarm]]\nname = 'dry'\nraise = 'latest.valve == 1 && latest.value < 500'\n\
    [[alarm]]\nname = 'leak'\nraise = 'latest.valve == 0 && latest.value > 300'\nfor = '2s'\nclear_for = '1s'\n\
    [[alarm]]\nname = 'unlocked'\nraise = 'latest.value > 400 && !has(latest.valve)'\nmax_age = { valve = '3s', value = '8s' }\n";

/// Rules of every other kind. The timestamps of plain records are a day old, and they come ten times as fast as their times say.
const ALARMS: [&str; 11] = [
    "[[alarm]]\nname = 'high'\nraise = 'value > 500'\nclear = 'value < 200'\n",
    "[[alarm]]\nname = 'rising'\nraise = 'value > previous.value'\nfor = '3s'\n",
    "[[alarm]]\nname = 'offline'\nsilent = '10s'\n",
    "[[alarm]]\nname = 'no-value'\nmetrics = ['value']\nsilent = '12s'\n",
    "[[alarm]]\nname = 'sparse'\nraise = 'window.count < 3'\n",
    // It fails on a false zero.
    "[[alarm]]\nname = 'local'\nraise = '9000 / value > time_ms.getSeconds(\"Asia/Kolkata\")'\n",
    "[[alarm]]\nname = 'calm'\nraise = 'value > 600'\nclear_for = '2s'\nlabels.severity = 'page'\nsummary = 'High'\n",
    "[[alarm]]\nname = 'some'\nsilent = '10s'\nclear_for = '1s'\nonly = 'device < \"d3\"'\n",
    "[[alarm]]\nname = 'gone'\nsilent = '10s'\nsign_of_life = 'any_record'\n",
    "[[alarm]]\nname = 'useless'\nmetrics = ['value']\nsilent = '10s'\nsign_of_life = 'counted_reading'\n",
    "[[alarm]]\nname = 'seen'\nraise = 'value > 300'\nmax_age = '4s'\n",
];

/// Each is chosen on its own. The label fails for most devices.
const INPUT_KEYS: [&str; 3] = [
    "max_outage = '15s'\n",
    "alarm_retention = '1s'\n",
    "label = [{ name = 'site', expression = '{\"d0\": \"north\"}[body.device_id]' }]\n",
];

/// Hourly windows with final outputs, so that most commits have nothing for a consumer.
pub const DEFAULT_WINDOWS: &str = "[input]\ntopic = \"t\"\n[window]\nsize = \"1h\"\n";

/// These seeds also have the default commit interval.
pub fn has_default_windows(shape: Shape, seed: u64) -> bool {
    shape.trial == Trial::Absence
        || (matches!(shape.trial, Trial::GrayFailure | Trial::Routine | Trial::NoFailover) && seed % 4 == 3)
}

/// Records for one seed.
pub enum Input {
    /// Mostly valid readings from three devices per partition, which open and close many windows.
    Plain(Dice, u32),
    /// All kinds of malformed device data, with random settings.
    Messy(Messy),
}

impl Input {
    pub fn new(seed: u64, shape: Shape) -> Self {
        match seed % 4 {
            // The messy generator supports only two partitions.
            _ if shape.trial != Trial::Storm => Self::Plain(Dice::new(seed, 2), shape.partitions),
            0 | 1 => Self::Plain(Dice::new(seed, 2), shape.partitions),
            2 => Self::Messy(Messy::new("json", seed)),
            _ => Self::Messy(Messy::new(["influx", "senml"][usize::from(seed % 8 > 3)], seed)),
        }
    }

    /// The tables that determine the results.
    pub fn settings(&mut self, seed: u64) -> String {
        match self {
            Self::Messy(messy) => messy.config() + if seed % 3 == 1 { ALARMS[0] } else { "" },
            Self::Plain(dice, _) => {
                let window = dice.pick(&[
                    "[window]\nsize = \"10s\"",
                    "[window]\nsize = \"10s\"\ngrace = \"20s\"\nretention = \"90s\"",
                    "[window]\nkind = \"hopping\"\nsize = \"20s\"\nadvance = \"5s\"",
                    "[window]\nkind = \"session\"\ngap = \"4s\"\nidle_close = \"6s\"",
                    "[window]\nsize = \"10s\"\nidle_close = \"12s\"",
                    "[[window]]\nname = \"10s\"\nsize = \"10s\"\nidle_close = \"12s\"\n[[window]]\nname = \"1m\"\nsize = \"1m\"\ngrace = \"20s\"",
                    "[window]\nsize = \"2s\"\ngrace = \"5s\"\nidle_close = \"3s\"\nfill = \"10s\"",
                    "[window]\nkind = \"hopping\"\nsize = \"40s\"\nadvance = \"2s\"\ngrace = \"15s\"\nidle_close = \"9s\"\nfill = \"6s\"",
                ]);
                let meter = "increase = { wrap_at = 10000, max_rate = 500, max_rate_per = \"1s\", restarts = true }\n\
                    time_weighted_mean = { hold = \"8s\", missing_ends_hold = true, covered = true, integral = \"1h\" }\n";
                let limits = dice.pick(&["", "", "", "limits.max_series = 2\n"]);
                let in_order = "[output.time_weighted_mean]\nhold = \"30s\"\n[output.increase]\nmax_step = 50\n";
                let extra = dice.pick(&["", "", in_order, meter, meter, "[output.percentiles]\nof = [50, 99]\n"]);
                // Session windows emit only final results.
                let emit =
                    if window.contains("session") { "final" } else { dice.pick(&["final", "changes", "on_time"]) };
                let dedup = dice.pick(&["", "[input.dedup]\nby = \"reading\"\nkeep = \"30s\"\n"]);
                let dice = &mut Dice::new(seed, 52);
                let valve = if seed % 8 < 5 { VALVE } else { "" };
                let mapping = dice.pick(&[valve, valve, EXPRESSIONS]);
                let schedule = if window.contains("kind") { "" } else { "restarts_each = \"window\", " };
                let counter = dice.pick(&["", "falls_back = true, ", schedule]);
                let extra = extra.replace("wrap_at", &format!("{counter}wrap_at"));
                let kind = Dice::new(seed, 58).pick(&["", "", "restarts_on_fall", "never_restarts"]);
                let extra = match kind {
                    "" => extra,
                    _ => extra.replace("max_step = 50\n", &format!("max_step = 50\n{kind} = ['value']\n")),
                };
                let dice = &mut Dice::new(seed, 53);
                let rules = ALARMS.iter().filter(|_| seed % 8 < 5 && dice.chance(600)).copied().collect::<String>();
                let keys = INPUT_KEYS.iter().filter(|_| dice.chance(400)).copied().collect::<String>();
                let named =
                    if window.contains("name") { "window = '10s'\nraise = 'window." } else { "raise = 'window." };
                let extra = extra
                    + &rules.replace("raise = 'window.", named)
                    + if mapping == VALVE { VALVE_ALARMS } else { "" };
                format!(
                    "[input]\ntopic = \"t\"\n{keys}{mapping}{limits}{dedup}{window}\n[output]\nemit = \"{emit}\"\ndead_letter = [\"late\", \"rejected\"]\n{extra}"
                )
            }
        }
    }

    /// The next record and its partition, or `None` if there is nothing to send.
    pub fn next(&mut self, number: usize) -> Option<(u32, NewRecord)> {
        match self {
            Self::Plain(dice, partitions) => Some(plain(dice, *partitions, number)),
            Self::Messy(messy) => read(&messy.record(number)),
        }
    }
}

fn plain(dice: &mut Dice, partitions: u32, number: usize) -> (u32, NewRecord) {
    let device = dice.below(3 * u64::from(partitions));
    let now_ms = FIRST_MS + i64::try_from(number).expect("few") * 400;
    let late_ms = if dice.chance(100) { i64::try_from(dice.below(60_000)).expect("small") } else { 0 };
    let ts = (now_ms - late_ms) as f64 / 1000.0;
    // A meter that restarts every 100 s, with glitches, dips and outages.
    let total = (now_ms - late_ms) % 100_000 / 100;
    let value = match dice.below(100) {
        0..3 => "\"?\"".to_owned(),
        3..7 => "null".to_owned(),
        7..10 => "0".to_owned(),
        10..15 => (total - 20).to_string(),
        _ => format!("{total}.{}", dice.below(10)),
    };
    let valve = if number.is_multiple_of(7) { format!(",\"valve\":{}", number / 7 % 2) } else { String::new() };
    let text = format!("{{\"device_id\":\"d{device}\",\"ts\":{ts},\"value\":{value}{valve}}}");
    let key = Some(format!("d{device}").into());
    let record = NewRecord { timestamp_ms: now_ms, key, value: Some(text.into()), headers: Vec::new() };
    (u32::try_from(device).expect("few") % partitions, record)
}

/// Parses one line of a record file.
fn read(line: &str) -> Option<(u32, NewRecord)> {
    let json: serde_json::Value = serde_json::from_str(line).expect("the generator writes JSON");
    let partition = u32::try_from(json.get("partition")?.as_u64()?).ok()?;
    let bytes = |name: &str| {
        let text = json.get(name).and_then(|text| text.as_str()).map(|text| text.as_bytes().to_vec());
        let coded = json.get(format!("{name}_base64")).and_then(|text| text.as_str());
        coded.map(|coded| base64::prelude::BASE64_STANDARD.decode(coded).expect("the generator's own")).or(text)
    };
    let headers = json.get("headers")?.as_array()?.iter().map(|header| {
        let text = |index: usize| header.get(index).and_then(|text| text.as_str());
        (text(0).unwrap_or_default().to_owned(), text(1).map(|text| text.as_bytes().to_vec()))
    });
    let record = NewRecord {
        timestamp_ms: json.get("timestamp")?.as_i64()?,
        key: bytes("key").map(Into::into),
        value: bytes("value").map(Into::into),
        headers: headers.collect(),
    };
    Some((partition, record))
}

/// The configuration of a node.
pub fn config(shape: Shape, slot: &str, folder: &Path, settings: &str, seed: u64, standbys: u32) -> Config {
    let names = &NAMES[..shape.nodes];
    let file = folder.join(format!("{slot}.toml"));
    let text = format!("{settings}\n[kafka.properties]\n\"bootstrap.servers\" = \"modelled:9092\"\n");
    let tokens = folder.join("tokens");
    for (file, text) in [(&file, text), (&tokens, format!("alice admin {TOKEN}\n"))] {
        std::fs::write(file, text).expect("the folder can be written");
    }
    let voters = names.iter().zip(ADDRESSES).take(shape.voters);
    let slots = voters.clone().map(|(name, _)| format!("\"{name}\"")).collect::<Vec<_>>().join(", ");
    let seeds = voters.map(|(_, address)| format!("\"{address}:7400\"")).collect::<Vec<_>>().join(", ");
    let host = HostId(names.iter().position(|name| *name == slot).expect("one of the names"));
    let address = ADDRESSES[host.0];
    let mut sets = vec![
        "cluster.name=\"plant\"".to_owned(),
        format!("cluster.expected_slots=[{slots}]"),
        format!("cluster.seeds=[{seeds}]"),
        format!("cluster.voters={}", shape.voters),
        format!("node.slot=\"{slot}\""),
        format!("node.data_dir=\"{}\"", folder.join(slot).display()),
        format!("peers.listen=\"{address}:7400\""),
        format!("peers.advertise=\"{address}:7400\""),
        "peers.plaintext=true".to_owned(),
        format!("auth.tokens_file=\"{}\"", tokens.display()),
        format!("replication.standbys={standbys}"),
        "raft.snapshot_entries=50".to_owned(),
        // The model of Kafka has no requests that change a topic, so the simulated operator adopts.
        "input.adopt_automatically=false".to_owned(),
    ];
    if shape.trial == Trial::Absence {
        sets.extend(Absence::of_seed(seed).settings(host));
    } else if shape.trial == Trial::Sweep {
        sets.extend(Heartbeats::of_seed(seed).settings());
        sets.push("planner.rebalance_after=\"8s\"".to_owned());
    } else {
        // One node keeps its state on disk, and must still match the others.
        sets.push(format!("state.on_disk={}", slot == "b"));
        sets.extend(short_timers(shape, seed));
    }
    if shape.trial == Trial::ZoneLoss {
        sets.extend(Site::of_seed(seed).settings(host));
    }
    hotspare_config::load(Some(&file), std::iter::empty(), &sets)
        .unwrap_or_else(|errors| panic!("{errors}\n{settings}"))
}

/// The settings of a trial that lasts for seconds. Every fourth seed leaves the commit interval to the nodes.
fn short_timers(shape: Shape, seed: u64) -> Vec<String> {
    let mut sets = vec![
        "cluster.slot_takeover_after=\"500ms\"".to_owned(),
        "node.shutdown_timeout=\"2s\"".to_owned(),
        "node.shutdown_linger=\"50ms\"".to_owned(),
        "checkpoint.interval=\"1s\"".to_owned(),
        "delivery.resend_interval=\"1s\"".to_owned(),
        format!("delivery.firing_min=\"{}s\"", seed % 3),
        "failover.promote_timeout=\"3s\"".to_owned(),
        "failover.antiflap_base=\"200ms\"".to_owned(),
        "failover.antiflap_max=\"2s\"".to_owned(),
    ];
    sets.extend((seed % 4 != 3).then(|| "active.commit_interval=\"30ms\"".to_owned()));
    // One timer fires at a time, so readings overtake the others.
    sets.extend((seed % 7 < 2 && shape.trial == Trial::Storm).then(|| "active.commit_entries_max=7".to_owned()));
    sets.extend((seed % 5 == 4).then(|| "failover.suspect_after=\"800ms\"".to_owned()));
    if shape.trial.has_default_timeouts() {
        sets.retain(|set| !set.starts_with("failover."));
        sets.push("planner.rebalance_after=\"8s\"".to_owned());
    }
    if shape.trial == Trial::Storm {
        let mut dice = Dice::new(seed, 92);
        sets.push(format!("planner.rebalance_after=\"{}\"", dice.pick(&["1s", "3s"])));
        sets.push(format!("planner.replace_after=\"{}\"", dice.pick(&["1s", "10m"])));
    }
    sets
}
