//! Record bytes to readings or rejections.
//!
//! Everything here is a function of the record and the configuration: no clock, no state of a series. The order of
//! the checks is that of SEMANTICS 4, and the first that fails decides.

use std::borrow::Cow;

use hotspare_types::Offset;

mod body;
mod evidence;
mod explain;
mod hints;
mod identity;
mod influx;
pub mod instant;
mod json;
mod json_records;
pub mod number;
mod outcome;
mod senml;
mod source;
mod value;

pub(crate) use evidence::{Evidence, Fault};
pub(crate) use identity::Identity;
pub(crate) use influx::to_json as influx_to_json;
pub(crate) use json::{from_base64, plain_end};
use json_records::JsonRules;
pub use outcome::{Outcome, Reason};
use senml::SenmlRules;

use crate::settings::{FormatRules, InputRules};

/// One record of the input topic, borrowed from the Kafka client.
#[derive(Clone, Debug)]
pub struct InputRecord<'a> {
    pub offset: Offset,
    /// The Kafka timestamp in Unix milliseconds. Negative if the record has none.
    pub timestamp_ms: i64,
    pub key: Option<&'a [u8]>,
    /// `None` for a null value, which differs from an empty value.
    pub value: Option<&'a [u8]>,
    /// Names and values, in record order.
    pub headers: Vec<(Cow<'a, str>, Option<&'a [u8]>)>,
}

impl<'a> InputRecord<'a> {
    /// The value of the last header with this name.
    fn header(&self, name: &str) -> Option<&'a [u8]> {
        self.headers.iter().rev().find(|(header, _)| header == name).and_then(|(_, value)| *value)
    }
}

/// A candidate that passed all stateless checks.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Reading<'a> {
    pub(crate) device: &'a str,
    pub(crate) metric: &'a str,
    /// Event time in Unix milliseconds, in the years 0001 to 9998.
    pub(crate) time_ms: i64,
    /// Finite, never -0.0.
    pub(crate) value: f64,
    /// The deduplication key. A reading without one is never a duplicate.
    pub(crate) identity: Option<Identity>,
    /// The label values, separated by 0xFF, which never occurs in UTF-8. A null label is empty.
    pub(crate) labels: &'a [u8],
    /// Only windows that start after this time count the reading.
    pub(crate) since_ms: i64,
}

/// One value of a record: either a reading or the reason why it is none.
#[derive(Clone, Copy)]
pub(crate) struct Candidate<'a> {
    /// The index of the body in the record. `None` if the outcome applies to the whole record.
    pub(crate) body: Option<u32>,
    pub(crate) metric: Option<&'a str>,
    /// The reading, or the outcome of a failed check.
    pub(crate) reading: Result<Reading<'a>, Outcome>,
    pub(crate) evidence: Evidence<'a>,
}

impl Candidate<'_> {
    /// The only candidate of a record that cannot be read.
    pub(crate) fn whole_record(fault: Fault) -> Self {
        Candidate { body: None, metric: None, reading: Err(fault.outcome()), evidence: Evidence::Fault(fault) }
    }
}

/// Reads records; keeps nothing but room that is used again.
#[derive(Debug, Default)]
pub(crate) struct Reader {
    json: json::Scratch,
    senml: senml::Scratch,
    influx: influx::Scratch,
}

impl Reader {
    /// Gives each of the record's candidates, at least one, in order.
    pub(crate) fn read(&mut self, rules: &InputRules, record: &InputRecord<'_>, mut each: impl FnMut(Candidate<'_>)) {
        let Some(value) = record.value else {
            return each(Candidate::whole_record(Fault::Null));
        };
        if let Err(fault) = self.read_value(rules, record, value, &mut each) {
            each(Candidate::whole_record(fault));
        }
    }

    /// An error means that the whole record is one rejection; no candidate was given then.
    fn read_value(
        &mut self,
        rules: &InputRules,
        record: &InputRecord<'_>,
        value: &[u8],
        each: &mut impl FnMut(Candidate<'_>),
    ) -> Result<(), Fault> {
        if value.first() == Some(&0) {
            return Err(Fault::Framing);
        }
        match &rules.format {
            FormatRules::Json { is_many, decode, records, values } => {
                let (decode, records) = (decode.as_ref(), records.as_ref());
                let json = JsonRules { is_many: *is_many, decode, records, values };
                json_records::read(&mut self.json, (rules, json), record, value, each)
            }
            FormatRules::Senml { split, values } => {
                senml::read(&mut self.senml, (rules, SenmlRules { split, values }), record, value, each)
            }
            FormatRules::Influx { values } => influx::read(&mut self.influx, (rules, values), record, value, each),
        }
    }
}

#[cfg(test)]
mod tests {
    use hotspare_types::Offset;
    use proptest::prelude::*;

    use super::{InputRecord, Outcome, Reader, Reason};
    use crate::settings::Semantics;

    /// Formats each candidate as `body device metric time value` or `body metric outcome`. The Kafka timestamp is
    /// 1704067200000.
    pub(super) fn outcomes(config: &str, value: &[u8]) -> Vec<String> {
        let semantics = Semantics::from_toml(config).expect("a configuration");
        let record = InputRecord {
            offset: Offset(0),
            timestamp_ms: 1_704_067_200_000,
            key: None,
            value: Some(value),
            headers: vec![],
        };
        let mut found = Vec::new();
        Reader::default().read(semantics.input(), &record, |candidate| {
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
        let semantics = Semantics::from_toml(config).expect("a configuration");
        let record = InputRecord {
            offset: Offset(0),
            timestamp_ms: 1_704_067_200_000,
            key: None,
            value: Some(value),
            headers: vec![],
        };
        let mut found = Vec::new();
        Reader::default().read(semantics.input(), &record, |candidate| {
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
}
