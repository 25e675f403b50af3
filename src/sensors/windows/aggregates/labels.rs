//! The labels of the latest reading in a window. `[[input.label]]` configures them.

use std::borrow::Cow;

use hotspare_readings::FAILED_LABEL;
use hotspare_types::bytes::{Reader, write_bytes};

use super::fields::{FieldSink, OwnedName, Value};
use super::part::{Part, Sample};

/// The label values, separated by the byte 0xFF, which never occurs in UTF-8.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Labels(pub(crate) Box<[u8]>);

pub(super) fn write_fields<'a>(sink: &mut impl FieldSink<'a>, names: &'a [OwnedName], labels: &'a [u8]) {
    for (name, label) in names.iter().zip(labels.split(|byte| *byte == 0xFF).chain(std::iter::repeat(&[][..]))) {
        sink.field(name.as_name(), Value::Label(str::from_utf8(label).ok().filter(|text| !text.is_empty())));
    }
}

/// Replaces each label whose expression has failed by the one in `known`.
#[inline]
pub(crate) fn with_known_labels<'a>(labels: &'a [u8], known: &[u8]) -> Cow<'a, [u8]> {
    if labels.contains(&FAILED_LABEL) { replace_failed(labels, known).into() } else { labels.into() }
}

#[cold]
fn replace_failed(labels: &[u8], known: &[u8]) -> Vec<u8> {
    let mut known = known.split(|byte| *byte == 0xFF);
    let replace = |label| match known.next() {
        Some(other) if label == [FAILED_LABEL] => other,
        _ => label,
    };
    Vec::from_iter(labels.split(|byte| *byte == 0xFF).map(replace)).join(&0xFF)
}

impl Labels {
    #[inline]
    fn add(&mut self, labels: &[u8], is_later: bool) {
        if *self.0 == *labels {
            return;
        }
        if is_later {
            self.0 = with_known_labels(labels, &self.0).into();
        } else if let Cow::Owned(filled) = with_known_labels(&self.0, labels) {
            self.0 = filled.into();
        }
    }
}

impl Part for Labels {
    fn add_sample(&mut self, sample: Sample<'_>) {
        self.add(sample.labels, sample.is_latest);
    }

    fn merge(&mut self, other: &Self, is_later: bool) {
        self.add(&other.0, is_later);
    }

    fn encode(&self, out: &mut Vec<u8>, _: i64) {
        write_bytes(out, &self.0);
    }

    fn decode(reader: &mut Reader<'_>, _: i64) -> Option<Self> {
        Some(Self(reader.bytes()?.into()))
    }
}
