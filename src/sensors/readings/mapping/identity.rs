//! Deduplication keys of readings. SEMANTICS 4, "Duplicate".

use sha2::{Digest, Sha256};

use crate::InputRecord;
use crate::mapping::event_time;
use crate::mapping::fields::Body;
use crate::settings::compiled::{DedupBy, InputSettings};

/// A deduplication key: two readings of a series with the same key are duplicates.
///
/// With `by = "reading"`, the bytes are the time in milliseconds and the bits of the value, both big-endian. Otherwise they are
/// the first 16 bytes of a SHA-256: of the string at the pointer, or of the body index (u32, big-endian) followed by the header
/// value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Identity(pub [u8; 16]);

impl Identity {
    fn of_parts(parts: &[&[u8]]) -> Self {
        let mut hash = Sha256::new();
        for part in parts {
            hash.update(part);
        }
        let digest: [u8; 32] = hash.finalize().into();
        Self(*digest.first_chunk().unwrap_or(&[0; 16]))
    }

    fn of_reading(time_ms: i64, value: f64) -> Self {
        let mut bytes = [0; 16];
        let (time, bits) = bytes.split_at_mut(8);
        time.copy_from_slice(&time_ms.to_be_bytes());
        bits.copy_from_slice(&value.to_bits().to_be_bytes());
        Self(bytes)
    }
}

/// How the readings of one body (a JSON object, SenML record or line) get their deduplication key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BodyIdentity {
    None,
    Same(Identity),
    /// Each reading's time and value form its deduplication key.
    OfReading,
    /// As `OfReading`, hashed with this position, because the period is below a millisecond.
    OfSample(u32),
}

impl BodyIdentity {
    pub(crate) fn of<'d>(settings: &InputSettings, record: &InputRecord<'d>, index: u32, body: &impl Body<'d>) -> Self {
        let Some(dedup) = &settings.dedup else {
            return Self::None;
        };
        let identity = match &dedup.by {
            DedupBy::Reading => {
                // With a longer period, the times differ, and overlapping arrays repeat a sample at another position.
                let offset_ms =
                    settings.time.period.as_ref().and_then(|period| event_time::period_offset(period, body));
                let shares_times = offset_ms.is_some_and(|offset_ms| offset_ms < i64::from(body.position()));
                return if shares_times { Self::OfSample(body.position()) } else { Self::OfReading };
            }
            DedupBy::Header(name) => record
                .header(name)
                .filter(|bytes| !bytes.is_empty())
                .map(|bytes| Identity::of_parts(&[&index.to_be_bytes(), bytes])),
            // The number 7 and the string "7" are the same id.
            DedupBy::Id(pointer) => {
                body.get(pointer).and_then(|id| id.into_text()).filter(|id| !id.is_empty()).map(|id| {
                    if body.is_repeated(pointer) {
                        Identity::of_parts(&[&body.position().to_be_bytes(), id.as_bytes()])
                    } else {
                        Identity::of_parts(&[id.as_bytes()])
                    }
                })
            }
        };
        identity.map_or(Self::None, Self::Same)
    }

    /// The deduplication key of a reading. `None` if the reading has no id and so is never a duplicate.
    pub(crate) fn of_reading(self, time_ms: i64, value: f64) -> Option<Identity> {
        match self {
            Self::None => None,
            Self::Same(identity) => Some(identity),
            Self::OfReading => Some(Identity::of_reading(time_ms, value)),
            Self::OfSample(position) => {
                Some(Identity::of_parts(&[&position.to_be_bytes(), &Identity::of_reading(time_ms, value).0]))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use hotspare_types::Offset;

    use super::{DedupBy, Identity};
    use crate::pointer::Pointer;
    use crate::settings::compiled::DedupSettings;
    use crate::{InputRecord, Reader};

    const TIME: &str = "\"device_id\":\"a\",\"ts\":1704067200000";

    /// The deduplication keys of the readings of a record whose header `id` has the given value.
    fn identities(by: DedupBy, config: &str, value: &str, id: Option<&[u8]>) -> Vec<Option<Identity>> {
        let compiled = crate::tests::compile(&format!("[input]\ntopic = \"t\"\n{config}"));
        let mut input = compiled;
        input.settings.dedup = Some(DedupSettings { by, keep_ms: 1 });
        let headers = vec![("id".into(), Some(&b"an older one"[..])), ("id".into(), id)];
        let value = Some(value.as_bytes());
        let record = InputRecord { offset: Offset(0), timestamp_ms: 1_704_067_200_000, key: None, value, headers };
        let mut found = Vec::new();
        Reader::default().read(&input, &record, |candidate| {
            found.push(candidate.reading.expect("a reading").identity);
        });
        found
    }

    fn by_id(config: &str, value: &str) -> Vec<Option<Identity>> {
        identities(DedupBy::Id(Pointer::parse("/id").expect("a pointer")), config, value, None)
    }

    fn of_body(id: &str) -> Option<Identity> {
        by_id("", &format!("{{{TIME},\"value\":1{id}}}")).pop().expect("a reading")
    }

    #[test]
    fn a_reading_is_its_time_and_value() {
        let found = identities(DedupBy::Reading, "", &format!("{{{TIME},\"value\":-0.0}}"), None);
        let mut expected = [0; 16];
        expected[..8].copy_from_slice(&1_704_067_200_000i64.to_be_bytes());
        assert_eq!(found, [Some(Identity(expected))]);
        let found = identities(DedupBy::Reading, "", &format!("{{{TIME},\"value\":\"1\"}}"), None);
        expected[8..].copy_from_slice(&1f64.to_bits().to_be_bytes());
        assert_eq!(found, [Some(Identity(expected))]);
    }

    #[test]
    fn equal_samples_in_one_millisecond_are_not_duplicates() {
        let config = "unnest = ['/value']\ntime.period = '4000Hz'";
        let found = identities(DedupBy::Reading, config, &format!("{{{TIME},\"value\":[1,1,1,1,1,1]}}"), None);
        assert_eq!(std::collections::BTreeSet::from_iter(found).len(), 6);
    }

    #[test]
    fn numeric_and_string_ids_with_equal_text_match() {
        // The first 16 bytes of `printf 7 | sha256sum`.
        let seven = [0x79, 0x02, 0x69, 0x9b, 0xe4, 0x2c, 0x8a, 0x8e, 0x46, 0xfb, 0xbb, 0x45, 0x01, 0x72, 0x65, 0x17];
        for id in [",\"id\":7", ",\"id\":\"7\"", ",\"id\":\"\\u0037\"", ",\"id\":8,\"id\":7"] {
            assert_eq!(of_body(id), Some(Identity(seven)), "{id}");
        }
        assert_ne!(of_body(",\"id\":7.0"), Some(Identity(seven)));
        assert_ne!(of_body(",\"id\":\" 7\""), Some(Identity(seven)));
    }

    #[test]
    fn a_reading_without_an_id_is_never_a_duplicate() {
        for id in ["", ",\"id\":null", ",\"id\":\"\"", ",\"id\":true", ",\"id\":[7]", ",\"id\":{}"] {
            assert_eq!(of_body(id), None, "{id}");
        }
        let header = |id| identities(DedupBy::Header("id".to_owned()), "", &format!("{{{TIME},\"value\":1}}"), id);
        assert_eq!(header(None), [None]);
        assert_eq!(header(Some(b"")), [None]);
    }

    #[test]
    fn a_header_names_each_body_of_its_record() {
        let two = format!("[{{{TIME},\"value\":1}},{{{TIME},\"value\":1}}]");
        let header = |id| identities(DedupBy::Header("id".to_owned()), "records = \"\"\n", &two, Some(id));
        let (found, other) = (header(b"7"), header(b"\xff"));
        assert!(found.iter().chain(&other).all(Option::is_some));
        assert_ne!(found[0], found[1]);
        assert_ne!(found, other);
        assert_eq!(found, header(b"7"));
    }

    #[test]
    fn packs_and_lines_have_ids_too() {
        let pack =
            "[{\"bn\":\"d-\",\"n\":\"t\",\"v\":1,\"id\":7},{\"n\":\"h\",\"v\":1,\"id\":\"7\"},{\"n\":\"h\",\"v\":1}]";
        let found = by_id("format = \"senml\"\n", pack);
        assert!(found[0].is_some() && found[0] == found[1] && found[2].is_none(), "{found:?}");
        let by = DedupBy::Id(Pointer::parse("/tags/id").expect("a pointer"));
        let lines = "m,device_id=a,id=7 v=1,w=2\nm,device_id=a v=1\n";
        let found = identities(by, "format = \"influx\"\n", lines, None);
        assert!(found[0].is_some() && found[0] == found[1] && found[2].is_none(), "{found:?}");
    }
}
