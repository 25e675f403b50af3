//! The labels of the latest reading in a window. `[[input.label]]` configures them.

use hotspare_types::bytes::{Reader, write_bytes};

use super::fields::{FieldSink, OwnedName, Value};
use super::part::{Part, Sample};

/// The label values, separated by the byte 0xFF, which never occurs in UTF-8.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Labels(Box<[u8]>);

impl Labels {
    pub(super) fn write_fields<'a>(&'a self, sink: &mut impl FieldSink<'a>, names: &'a [OwnedName]) {
        for (name, label) in names.iter().zip(self.0.split(|byte| *byte == 0xFF)) {
            sink.field(name.as_name(), Value::Label(str::from_utf8(label).ok().filter(|text| !text.is_empty())));
        }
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
