//! Rules and dashboards use only metrics and labels that exist.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use hotspare_types::metrics::{Kind, Metric, catalogue};

const WANTED: &str = "NoActive ClusterGone NodeDown NoPromotableStandby RedundancyReduced ZoneCritical UnplannedFailover FalseFailover FailoverSlow \
    FailoverFailed FailoverFlapping PredictedFailoverSlow StateDivergence InvariantViolated ReadingsUnaccounted \
    TwoActiveClaims StandbyLag InputLag ReadingsRefused InputSilent DevicesMissing KafkaUnreachable TopicSettingWrong NoQuorum RaftLeaderChanges \
    RaftFsyncSlow CheckpointOld StateMemory IdentityRejected ConfigMismatch PausedTooLong DrillOverdue DrillFailed \
    OutputsLost KafkaIncident RaftStopped PartitionStalled StateLimit MemoryLow CertificateExpiring LeaderNotScraped \
    AlarmRuleFailing DeliveryFailing DeliveryDropped";
const CASE_START: &str = "\n  - ";
const RULE_START: &str = "\n      - ";

pub fn folder() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("deploy")
}

pub fn read(path: &str) -> String {
    let path = folder().join(path);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Names of alerts, each once.
fn alerts(rules: &str) -> BTreeSet<&str> {
    rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).collect()
}

pub fn rule_expressions(rules: &str) -> Vec<String> {
    let mut expressions = Vec::new();
    let mut lines = rules.lines().peekable();
    while let Some(line) = lines.next() {
        if line.trim() == "expr: |" {
            let depth = line.len() - line.trim_start().len();
            let mut expression = String::new();
            while let Some(more) = lines.next_if(|more| more.len() - more.trim_start().len() > depth) {
                expression.push_str(more.trim());
                expression.push('\n');
            }
            expressions.push(expression);
        }
    }
    expressions
}

fn is_word(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '_' || letter == ':'
}

fn metric(name: &str) -> Option<&'static Metric> {
    let name = name.strip_prefix("hotspare_")?;
    catalogue::ALL.iter().copied().find(|metric| match metric.kind {
        Kind::Histogram(_) => {
            name.strip_prefix(metric.name).is_some_and(|end| ["_bucket", "_sum", "_count"].contains(&end))
        }
        _ => name == metric.name,
    })
}

/// Checks the selectors and `by (…)` labels of an expression. Returns the number of selectors.
pub fn check(expression: &str, records: &BTreeSet<String>) -> usize {
    let mut selectors = 0;
    let mut known: BTreeSet<&str> = ["cluster", "slot", "instance", "job", "le"].into();
    let mut at = 0;
    while let Some(found) = expression[at..].find("hotspare_") {
        let begin = expression[..at + found].rfind(|letter| !is_word(letter)).map_or(0, |before| before + 1);
        let end = expression[begin..].find(|letter| !is_word(letter)).map_or(expression.len(), |length| begin + length);
        let name = &expression[begin..end];
        at = end;
        selectors += 1;
        if name.contains(':') {
            assert!(records.contains(name), "{name} is no recording rule: {expression}");
            known.extend(name.split(':').next().unwrap_or_default().split('_'));
            continue;
        }
        let metric = metric(name).unwrap_or_else(|| panic!("{name} is not in the catalogue: {expression}"));
        let labels: Vec<&str> = metric.labels.iter().map(|label| label.name).collect();
        known.extend(&labels);
        if let Some(matchers) = expression[end..].strip_prefix('{') {
            let matchers = &matchers[..matchers.find('}').expect("a closed selector")];
            for matcher in matchers.split(',').filter(|matcher| !matcher.is_empty()) {
                check_matcher(matcher, metric, expression);
            }
        }
    }
    for by in expression.split("by (").skip(1) {
        for label in by[..by.find(')').expect("a closed list")].split(',').map(str::trim) {
            assert!(known.contains(label), "{label} is no label here: {expression}");
        }
    }
    selectors
}

fn check_matcher(matcher: &str, metric: &Metric, expression: &str) {
    let name: String = matcher.chars().take_while(|letter| is_word(*letter)).collect();
    let values = matcher.split('"').nth(1).unwrap_or_default();
    if ["cluster", "slot", "instance", "job"].contains(&name.as_str()) {
        return;
    }
    if let ("le", Kind::Histogram(bounds)) = (name.as_str(), metric.kind) {
        assert!(bounds.iter().any(|bound| bound.to_string() == values), "no bucket {values}: {expression}");
        return;
    }
    let label = metric.labels.iter().find(|label| label.name == name);
    let label = label.unwrap_or_else(|| panic!("{} has no label {name}: {expression}", metric.name));
    for value in values.split('|').filter(|value| !value.contains('$') && !label.values.is_empty()) {
        assert!(label.values.contains(&value), "{name} is never {value}: {expression}");
    }
}

/// Names of the recording rules.
pub fn records(rules: &str) -> BTreeSet<String> {
    rules.lines().filter_map(|line| line.trim().strip_prefix("- record: ")).map(str::to_owned).collect()
}

#[test]
fn the_alerts_are_the_specified_ones_and_each_links_to_its_runbook() {
    let rules = read("prometheus/hotspare.yml");
    let wanted: BTreeSet<String> = WANTED.split_whitespace().map(|name| format!("Hotspare{name}")).collect();
    let found = alerts(&rules);
    assert_eq!(found.iter().map(|name| (*name).to_owned()).collect::<BTreeSet<_>>(), wanted);
    for name in found {
        assert!(rules.contains(&format!("/runbooks#{}\n", name.to_lowercase())), "{name} has no link to it");
        assert!(read("prometheus/hotspare.test.yml").contains(name), "{name} has no test");
    }
}

#[test]
fn rules_speak_of_metrics_and_labels_that_there_are() {
    let rules = read("prometheus/hotspare.yml");
    let (expressions, records) = (rule_expressions(&rules), records(&rules));
    assert_eq!(expressions.len(), rules.matches("expr:").count());
    for expression in &expressions {
        assert!(check(expression, &records) > 0, "{expression}");
    }
    for wrong in [
        "hotspare_nothing",
        "hotspare_nodes{stat=\"dead\"}",
        "hotspare_nodes{state=\"ill\"}",
        "max by (x) (hotspare_nodes)",
    ] {
        assert!(std::panic::catch_unwind(|| check(wrong, &BTreeSet::new())).is_err(), "{wrong}");
    }
}

#[test]
fn the_dashboards_are_those_that_their_builders_give() {
    let run = Command::new(folder().join("grafana/generate")).arg("--check").output().expect("the script runs");
    let text = String::from_utf8_lossy(&run.stderr).into_owned();
    if text.contains("cannot be fetched") {
        return hotspare_harness::skip("whether dashboards are as generated", text.trim());
    }
    assert!(run.status.success(), "{text}");
}

#[test]
fn promtool_accepts_the_rules_and_their_tests_pass() {
    if Command::new("promtool").arg("--version").output().is_err() {
        return hotspare_harness::skip("rules of Prometheus", "promtool is missing");
    }
    let shipped = folder().join("prometheus");
    promtool(&shipped, &["check", "rules", "hotspare.yml"]);
    promtool(&shipped, &["test", "rules", "days.test.yml", "slo.test.yml"]);

    // promtool evaluates all rules at each step of each case. So each case gets its own files, without the alerts it never reads.
    let (rules, tests) = (read("prometheus/hotspare.yml"), read("prometheus/hotspare.test.yml"));
    let (head, cases) = tests.split_once(CASE_START).expect("a case");
    let work = tempfile::tempdir().expect("a folder");
    for case in cases.split(CASE_START) {
        std::fs::write(work.path().join("hotspare.yml"), rules_for(case, &rules)).expect("a file");
        std::fs::write(work.path().join("case.yml"), [head, CASE_START, case].concat()).expect("a file");
        promtool(work.path(), &["test", "rules", "case.yml"]);
    }
}

/// All recording rules, and the alerts that this case can see.
fn rules_for(case: &str, rules: &str) -> String {
    let sees_all = case.split("ALERTS").skip(1).any(|selector| !selector.starts_with("{alertname=\""));
    let is_needed = |rule: &&str| sees_all || alerts(&format!("- {rule}")).iter().all(|name| case.contains(name));
    rules.split(RULE_START).filter(is_needed).collect::<Vec<_>>().join(RULE_START)
}

pub(super) fn promtool(folder: &Path, arguments: &[&str]) {
    let run = Command::new("promtool").args(arguments).current_dir(folder).output().expect("promtool");
    let text = String::from_utf8_lossy(&run.stdout).into_owned() + &String::from_utf8_lossy(&run.stderr);
    assert!(run.status.success(), "promtool {}:\n{text}", arguments.join(" "));
}
