//! Dead letters: copies of input records whose readings were not aggregated. SEMANTICS 9.

use std::collections::BTreeMap;

use hotspare_machine::record::{
    DeadLetter, IDLE_LOSS_HEADERS, OFFSET_HEADER, READINGS_HEADER, REASONS_HEADER, TOPIC_HEADER,
};
use hotspare_readings::text::{write_integer, write_string};
use hotspare_readings::{InputRecord, Outcome};
use hotspare_types::PartitionId;
use hotspare_types::sensors::rejection::IdleLosses;

/// The maximum number of readings that one dead letter lists.
const LISTED_MAX: u64 = 100;

/// Collects the readings of one record that were not aggregated, for its dead letter.
#[derive(Debug, Default)]
pub(crate) struct DeadLetterBuilder {
    reasons: BTreeMap<&'static str, u64>,
    listed: u64,
    readings: Vec<u8>,
}

impl DeadLetterBuilder {
    pub(crate) fn add(&mut self, body: Option<u32>, metric: Option<&str>, outcome: Outcome) {
        *self.reasons.entry(outcome.label()).or_insert(0) += 1;
        if self.listed == LISTED_MAX {
            return;
        }
        self.listed += 1;
        let text = &mut self.readings;
        text.extend_from_slice(if text.is_empty() { b"[[" } else { b",[" });
        match body {
            Some(body) => write_integer(text, body),
            None => text.extend_from_slice(b"null"),
        }
        text.push(b',');
        match metric {
            Some(metric) => write_string(text, metric),
            None => text.extend_from_slice(b"null"),
        }
        text.push(b',');
        write_string(text, outcome.label());
        text.push(b']');
    }

    pub(crate) fn into_letter(
        self,
        topic: &str,
        partition: PartitionId,
        record: &InputRecord<'_>,
        idle: IdleLosses,
    ) -> DeadLetter {
        let reasons: Vec<_> = self.reasons.iter().map(|(reason, count)| format!("{reason}={count}")).collect();
        let (reasons, readings) = (reasons.join(","), String::from_utf8(self.readings).unwrap_or_default() + "]");
        let own = |bytes: Option<&[u8]>| bytes.map(<[u8]>::to_vec);
        let mut headers: Vec<_> =
            record.headers.iter().map(|(name, value)| (name.clone().into_owned(), own(*value))).collect();
        let ours = [
            (TOPIC_HEADER, topic.to_owned()),
            ("hotspare.partition", partition.to_string()),
            (OFFSET_HEADER, record.offset.to_string()),
            ("hotspare.timestamp", record.timestamp_ms.to_string()),
            (REASONS_HEADER, reasons.clone()),
            (READINGS_HEADER, readings.clone()),
        ];
        let has_losses = !idle.is_empty() && self.reasons.contains_key(Outcome::Late.label());
        let losses = IDLE_LOSS_HEADERS.into_iter().zip([idle.readings, idle.idle_close_ms]).filter(|_| has_losses);
        for (name, value) in ours.into_iter().chain(losses.map(|(name, number)| (name, number.to_string()))) {
            headers.push((name.to_owned(), Some(value.into_bytes())));
        }
        DeadLetter { offset: record.offset, key: own(record.key), value: own(record.value), headers, reasons, readings }
    }
}

#[cfg(test)]
mod tests {
    use hotspare_types::{Offset, PartitionId};

    use super::{DeadLetterBuilder, IdleLosses};
    use hotspare_readings::{InputRecord, Outcome, Reason};

    fn record() -> InputRecord<'static> {
        let headers = vec![("a".into(), None), ("hotspare.topic".into(), Some(&b"x"[..]))];
        InputRecord { offset: Offset(7), timestamp_ms: -1, key: Some(b"k"), value: Some(b"vvv"), headers }
    }

    #[test]
    fn the_record_is_unchanged_and_headers_are_added() {
        let mut lost = DeadLetterBuilder::default();
        lost.add(Some(3), Some("m\""), Outcome::Rejected(Reason::NotNumeric));
        lost.add(Some(4), None, Outcome::Late);
        lost.add(Some(5), None, Outcome::Late);
        let letter = lost.into_letter("iot", PartitionId(2), &record(), IdleLosses { readings: 2, idle_close_ms: 900 });
        assert_eq!((letter.key.as_deref(), letter.value.as_deref()), (Some(&b"k"[..]), Some(&b"vvv"[..])));
        assert_eq!(letter.reasons, "late=2,not_numeric=1");
        assert_eq!(letter.readings, r#"[[3,"m\"","not_numeric"],[4,null,"late"],[5,null,"late"]]"#);
        let headers: Vec<_> = letter
            .headers
            .iter()
            .map(|(name, value)| {
                (name.as_str(), value.as_deref().map(|value| std::str::from_utf8(value).expect("UTF-8")))
            })
            .collect();
        let wanted = [
            ("a", None),
            ("hotspare.topic", Some("x")),
            ("hotspare.topic", Some("iot")),
            ("hotspare.partition", Some("2")),
            ("hotspare.offset", Some("7")),
            ("hotspare.timestamp", Some("-1")),
            ("hotspare.reasons", Some("late=2,not_numeric=1")),
            ("hotspare.readings", Some(letter.readings.as_str())),
            ("hotspare.idle_closed", Some("2")),
            ("hotspare.idle_close_ms", Some("900")),
        ];
        assert_eq!(headers, wanted);
        assert_eq!(letter.without_record().headers[..8], letter.headers[2..]);
        let without = letter.without_value();
        assert_eq!(without.value, None);
        assert_eq!(without.headers.last(), Some(&("hotspare.value_omitted".to_owned(), Some(b"3".to_vec()))));
    }

    #[test]
    fn a_hundred_readings_are_listed_and_all_are_counted() {
        let mut lost = DeadLetterBuilder::default();
        (0..250).for_each(|body| lost.add(Some(body), None, Outcome::Late));
        let letter = lost.into_letter("iot", PartitionId(0), &record(), IdleLosses::default());
        assert_eq!(letter.reasons, "late=250");
        assert!(letter.readings.ends_with(r#",[99,null,"late"]]"#));
    }
}
