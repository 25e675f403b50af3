//! Shows tools how the decoder sees a record: `try`, `config init` and the summary of the dead letters. Nodes need none of it.

use serde_json::json;

pub use crate::decode::codec::{binary_formats, csv_lines, looks_like_protobuf};
pub use crate::decode::document::{bare_text, from_base64, quote_non_finite};
pub use crate::decode::gzip;
pub use crate::mapping::evidence::{BodyEvidence, Evidence, Sources};
pub use crate::mapping::influx::to_json as influx_to_json;
pub use crate::pointer::Pointer;
pub use crate::scalar::{base64_bytes, base64_decimal};
pub use crate::settings::compiled::{Extent, Selector, Source, TimeSettings, TimeSource};
pub use crate::settings::variable::{Root, Variable};
use crate::{Decoder, Format, Input, InputRecord, Reader};

/// A document can take a hundred times its size in memory.
const DOCUMENT_BYTES_MAX: usize = 2 << 20;

/// What could be read of one value of a record.
#[derive(Clone, Debug)]
pub struct InspectedValue {
    /// The position in the record, or `None` if the whole record is invalid.
    pub body: Option<u32>,
    pub device: Option<String>,
    pub metric: Option<String>,
    /// The label of the outcome and its explanation, if the value is not a valid reading.
    pub fault: Option<(&'static str, String)>,
}

impl Input {
    pub fn format(&self) -> Format {
        self.format
    }

    /// The paths in a document to which a pointer can lead.
    pub fn paths(&self, root: Root, pointer: &Pointer) -> Vec<Vec<String>> {
        match &self.decoder {
            Decoder::Mapping(mapping) => mapping.paths_of(root, pointer),
            Decoder::Influx(_) => vec![pointer.path()],
            Decoder::Senml(_) => Vec::new(),
        }
    }
}

impl Reader {
    /// The content of a record as JSON, unless it is too large. For SenML, each value is a member with the name of its metric.
    pub fn documents(&mut self, input: &Input, record: &InputRecord<'_>) -> Option<Vec<serde_json::Value>> {
        let mut buffer = Vec::new();
        let value = input.decompressed(record.value?, &mut buffer).ok()?;
        if value.len() > DOCUMENT_BYTES_MAX {
            return None;
        }
        match &input.decoder {
            Decoder::Mapping(mapping) => {
                let record = InputRecord { value: Some(value), ..record.clone() };
                mapping.documents(&mut self.mapping, &self.schemas, &input.settings, &record)
            }
            Decoder::Influx(_) => Some(influx_to_json(value)?.0),
            Decoder::Senml(_) => {
                let mut documents = Vec::new();
                self.read_remapped(&[], input, record, &mut |candidate| {
                    if let Evidence::Body(BodyEvidence { value: Some(value), .. }) = candidate.evidence {
                        documents.push(json!({ value.metric.text(): value.content.to_json() }));
                    }
                });
                Some(documents)
            }
        }
    }

    /// Lists the values of a record, valid or not, in order.
    pub fn inspect(&mut self, input: &Input, record: &InputRecord<'_>) -> Vec<InspectedValue> {
        let mut values = Vec::new();
        self.read(input, record, |candidate| {
            let device = if let Evidence::Body(body) = candidate.evidence { body.device.ok() } else { None };
            values.push(InspectedValue {
                body: candidate.body,
                device: device.map(str::to_owned),
                metric: candidate.metric.map(str::to_owned),
                fault: candidate.reading.err().map(|outcome| outcome.label()).zip(candidate.why_no_reading()),
            });
        });
        values
    }
}
