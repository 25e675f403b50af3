mod binary;
mod computed;
mod limits;
mod shapes;

use proptest::prelude::*;

use crate::checks::Errors;
use crate::testing::{gzip, input, record, schema_file};
use crate::{Input, InputRecord, InputSection, Outcome, Reader, Reason};

/// Compiles the `[input]` table of a configuration.
pub(crate) fn compile(config: &str) -> Input {
    let mut tables: toml::Table = config.parse().expect("a configuration");
    let section: InputSection = tables.remove("input").expect("[input]").try_into().expect("known keys");
    let mut errors = Errors::default();
    let input = Input::compile(&section, &mut errors);
    assert_eq!(errors.0, []);
    input.expect("it has no errors")
}

/// Formats each candidate as `body device metric time value` or `body metric outcome`. The Kafka timestamp is
/// 1704067200000.
pub(crate) fn outcomes(config: &str, value: &[u8]) -> Vec<String> {
    outcomes_of(&mut Reader::default(), config, &record(value))
}

fn outcomes_of(reader: &mut Reader, config: &str, record: &InputRecord<'_>) -> Vec<String> {
    let compiled = compile(config);
    let mut found = Vec::new();
    reader.read(&compiled, record, |candidate| {
        let body = candidate.body.map_or("-".to_owned(), |body| body.to_string());
        let metric = candidate.metric.map_or(String::new(), |metric| format!(" {metric}"));
        found.push(match candidate.reading {
            Ok(reading) => format!("{body} {}{metric} {} {}", reading.device, reading.time_ms, reading.value),
            Err(outcome) => format!("{body}{metric} {}", outcome.label()),
        });
    });
    found
}

/// The body index, the metric, and the value or outcome of a candidate.
type CandidateSummary = (Option<u32>, Option<String>, Result<f64, Outcome>);

fn read(config: &str, value: &[u8]) -> Vec<CandidateSummary> {
    let compiled = compile(config);
    let mut found = Vec::new();
    Reader::default().read(&compiled, &record(value), |candidate| {
        let metric = candidate.metric.map(str::to_owned);
        found.push((candidate.body, metric, candidate.reading.map(|reading| reading.value)));
    });
    found
}

const ARRAY: &str = "[input]\ntopic = \"t\"\nrecords = \"\"\n[input.limits]\nmax_readings_per_record = 2\n\
        [[input.value]]\nname = \"a\"\npointer = \"/a\"\n[[input.value]]\nname = \"b\"\npointer = \"/b\"\n";

#[test]
fn the_reading_limit_counts_only_present_values() {
    let rejected = |reason| vec![(None, None, Err(Outcome::Rejected(reason)))];
    assert_eq!(read(ARRAY, br#"[{"a":1,"b":2},{}]"#), rejected(Reason::TooManyReadings));
    assert_eq!(read(ARRAY, br#"[{"a":1},{"b":2},7]"#), rejected(Reason::TooManyReadings));
    assert_eq!(read(ARRAY, br#"[{"a":1},{}]"#).len(), 2);
    assert_eq!(read(ARRAY, br"[]"), rejected(Reason::NoValue));
    assert_eq!(read(ARRAY, br#"{"a":[]}"#), rejected(Reason::NoRecords));
    assert_eq!(read(ARRAY, b""), rejected(Reason::BadJson));
    assert_eq!(read(ARRAY, b"\0[]"), rejected(Reason::SchemaRegistryFraming));
}

#[test]
fn the_device_is_judged_before_the_time_and_the_time_before_the_value() {
    let config = "[input]\ntopic = \"t\"\n";
    let outcome = |text: &str| read(config, text.as_bytes()).pop().expect("a candidate").2;
    assert_eq!(outcome(r#"{"device_id":true,"ts":"x","value":"x"}"#), Err(Outcome::Rejected(Reason::BadDevice)));
    assert_eq!(outcome(r#"{"device_id":1.0,"ts":"x","value":"x"}"#), Err(Outcome::Rejected(Reason::BadTime)));
    assert_eq!(outcome(r#"{"device_id":"a","ts":1,"value":null}"#), Err(Outcome::Rejected(Reason::BeforeMinTime)));
    assert_eq!(outcome(r#"{"device_id":"a","ts":1704067200,"value":null}"#), Err(Outcome::Missing));
    assert_eq!(outcome(r#"{"device_id":"a","ts":1704067200,"value":" 1.5\n"}"#), Ok(1.5));
}

proptest! {
    #![proptest_config(hotspare_types::testing::cases(256))]
    #[test]
    fn bytes_of_any_kind_never_panic(value in prop::collection::vec(any::<u8>(), 0..80)) {
        prop_assert!(!read(ARRAY, &value).is_empty());
    }
}
