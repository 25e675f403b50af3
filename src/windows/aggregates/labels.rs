//! The labels of the latest reading in a window. `[[input.label]]` configures them.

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

impl Part for Labels {
    fn add_sample(&mut self, sample: Sample<'_>) {
        if sample.is_latest && *self.0 != *sample.labels {
            self.0 = sample.labels.into();
        }
    }

    fn merge(&mut self, other: &Self, is_later: bool) {
        if is_later {
            self.0.clone_from(&other.0);
        }
    }

    fn encode(&self, out: &mut Vec<u8>, _: i64) {
        write_bytes(out, &self.0);
    }

    fn decode(reader: &mut Reader<'_>, _: i64) -> Option<Self> {
        Some(Self(reader.bytes()?.into()))
    }
}
