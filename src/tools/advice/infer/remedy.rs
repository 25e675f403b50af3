//! Proposes settings for a sample in which most readings do not count.

use hotspare_types::sensors::rejection::repair;

use super::ProposeError;
use super::trial::Outcomes;

const LIMITS: &str = "[input.limits]";
const DEDUP: &str = "[input.dedup]";
const WINDOW: &str = "[window]";

/// The tables and settings that may help against an outcome, mildest first.
fn remedies(outcome: &str) -> Vec<(&'static str, String)> {
    let steps =
        |table, key: &str, values: &str| Vec::from_iter(values.split(' ').map(|it| (table, format!("{key} = {it}"))));
    let record_time = steps("[input.time]", "on_implausible", "\"record_time\"");
    match outcome {
        "too_many_readings" => steps(LIMITS, "max_readings_per_record", "20000 50000 100000 1000000"),
        "device_too_long" | "metric_too_long" => steps(LIMITS, "max_device_id", "1024 4096"),
        "too_large" => steps(LIMITS, "max_decompressed_bytes", "16777216"),
        "future" => [steps(LIMITS, "max_future", r#""1h" "3h" "1d" "7d" "31d""#), record_time].concat(),
        "before_min_time" => {
            let history = (LIMITS, "max_past = \"off\"\nmin_time = \"1971-01-01T00:00:00Z\"".to_owned());
            [steps(LIMITS, "max_past", "\"off\""), vec![history], record_time].concat()
        }
        "late" => steps(WINDOW, "grace", r#""1h" "6h" "1d" "7d" "31d" "366d""#),
        _ => Vec::new(),
    }
}

fn with_setting(toml: &str, table: &str, setting: &str) -> String {
    match toml.split_once(&format!("\n{table}\n")) {
        Some((before, after)) => format!("{before}\n{table}\n{setting}\n{after}"),
        None => format!("{toml}\n{table}\n{setting}\n"),
    }
}

/// Adds limits, so that unexpected data cannot exhaust the memory of a new cluster.
pub(super) fn with_state_limits(toml: &str) -> String {
    let mut limits =
        "max_series = 100000  # per partition; check your fleet with hotspare config check --devices N --rate R"
            .to_owned();
    // Each reading that `dedup` remembers is an entry, so no limit fits every rate.
    if !toml.contains(&format!("\n{DEDUP}\n")) {
        limits += "\nmax_entries = 1000000  # per partition; an open window is one entry";
    }
    with_setting(toml, LIMITS, &limits)
}

/// Adds settings to `toml` while most readings are lost and `trial` shows that a setting helps. Returns the final
/// outcomes, and warnings as TOML comments.
pub(super) fn improve(
    toml: &mut String,
    trial: impl Fn(&str) -> Result<Outcomes, ProposeError>,
) -> Result<(Outcomes, String), ProposeError> {
    let (mut outcomes, mut warnings) = (trial(toml)?, String::new());
    if let Some(repeats) = outcomes.repeats {
        let setting =
            format!("by = \"reading\"  # UNSURE: {repeats} readings repeat the time and the value of an earlier one");
        *toml = with_setting(toml, DEDUP, &setting);
        outcomes = trial(toml)?;
    }
    while let Some((outcome, count)) = outcomes.main_loss() {
        let loss = format!("most of the sample does not count ({outcome}: {count} of {})", outcomes.total());
        // A key that is already set fails to parse, so the loop ends.
        let remedy = remedies(outcome).into_iter().find_map(|(table, setting)| {
            let changed = with_setting(toml, table, &format!("{setting}  # UNSURE: without it, {loss}"));
            let outcomes = trial(&changed).ok().filter(|it| it.count(outcome) * 20 <= count)?;
            Some((table, format!("{} in {table}", setting.replace('\n', " and ")), changed, outcomes))
        });
        match remedy {
            // The proposal is only the `[input]` section.
            Some((table, setting, changed, better)) if table != WINDOW => {
                warnings += &format!("# UNSURE: with the defaults, {loss}. The proposal has {setting}.\n");
                (*toml, outcomes) = (changed, better);
            }
            _ => {
                let advice =
                    remedy.map_or_else(|| repair(outcome).to_owned(), |(_, setting, ..)| format!("set {setting}"));
                warnings += &format!("# UNSURE: {loss}. Repair: {advice}.\n");
                break;
            }
        }
    }
    Ok((outcomes, warnings))
}
