//! `hotspare config init`: infers an `[input]` section from sample records and tests it on the sample.

mod csv;
mod decoding;
mod device;
mod discriminator;
mod elements;
mod field;
mod influx;
mod json;
mod labels;
mod names;
mod path;
mod quality;
mod remedy;
mod sample;
mod senml;
mod shape;
mod structure;
mod texts;
mod time;
mod trial;
mod values;
mod writer;
mod zone;

use decoding::DecodedSample;
use json::{Context, Proposal, RecordCounts};
pub use sample::{Sample, SampleRecord};
use serde_json::Value;
use structure::{Decoding, Document, View};
pub use trial::{Outcomes, Trial};

pub(crate) use device::names_a_sensor;
pub(crate) use values::looks_measured;

use hotspare_readings::Format;
use hotspare_readings::inspect::influx_to_json;

/// The number of records on which each alternative `[input]` section is tested.
const TRIED_MAX: usize = 500;
/// The number of readings that a record beyond the size limits is assumed to have.
const OVERSIZED_READINGS: u64 = 10_000;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    #[error(
        "the sample has no record with a value; provide records in the format of hotspare try, or one payload per line"
    )]
    Empty,
    /// No format can parse the majority of the records.
    #[error(
        "of {records} records, {json} are JSON and {influx} are line protocol; most records must share one format: \
         json, avro, protobuf, cbor, msgpack, csv, senml or influx"
    )]
    UnknownFormat {
        /// Records with a value.
        records: usize,
        /// Records that are valid JSON.
        json: usize,
        /// Records that contain valid line protocol.
        influx: usize,
    },
    #[error(
        "the values look like {format} with the schema ids {}, but their schemas are not known. Repair: set schema_registry.url to the registry that has them, or name each file with --schema ID=FILE",
        ids.join(", ")
    )]
    NoSchemas { format: Format, ids: Vec<String> },
    #[error(
        "the values are binary, have no schema id, and are neither CBOR nor MessagePack. They may be {0}: pass the schema with --schema FILE"
    )]
    NoSchemaFile(Format),
    #[error("{}", .0.join("; "))]
    BadSchema(Vec<String>),
    #[error("no value of the sample decodes as {format}: {cause}")]
    Undecodable { format: Format, cause: String },
    /// The generated settings are invalid. This is a bug.
    #[error("the proposed settings are invalid, which is a bug: {0}")]
    Refused(String),
}

/// The sample, parsed in its detected format.
enum ParsedSample {
    Json { documents: Vec<Document>, records: RecordCounts },
    Senml { documents: Vec<Value>, records: usize },
    Influx { lines: Vec<Value>, bad: usize },
}

/// Proposes an `[input]` section for `topic`, as commented TOML.
pub fn propose(sample: &Sample, topic: &str, trial: Trial) -> Result<String, ProposeError> {
    let mut decoded = DecodedSample::of(sample)?;
    let mut parsed = detect_format(&decoded);
    if parsed.is_err() && decoded.try_csv()? {
        parsed = detect_format(&decoded);
    }
    let mut toml = match parsed? {
        ParsedSample::Json { documents, records } => {
            let best = best(Context { topic, sample: &decoded, counts: records }, sample, documents, trial)?;
            best.text
        }
        ParsedSample::Senml { documents, records } => {
            senml::propose(topic, &decoded, records, &senml::Packs::of(&documents))
        }
        ParsedSample::Influx { lines, bad } => {
            let by_tag = influx::propose(topic, bad, &decoded, &lines, false);
            let merges = trial(&by_tag, sample, usize::MAX)?.needs_all_tags;
            if merges { influx::propose(topic, bad, &decoded, &lines, true) } else { by_tag }
        }
    };
    let (outcomes, warnings) = remedy::improve(&mut toml, |toml| trial(toml, sample, usize::MAX))?;
    Ok(trial::header(sample, &outcomes, &warnings) + &remedy::with_state_limits(&toml) + &trial::footer(&outcomes))
}

/// Tries each choice of `decode` and `records`, and returns the proposal that yields the most readings.
fn best(
    context: Context<'_>,
    sample: &Sample,
    documents: Vec<Document>,
    trial: Trial,
) -> Result<Proposal, ProposeError> {
    let mut best: Option<(u64, Proposal)> = None;
    let can_decode = context.sample.input.format != Format::Csv && !context.sample.input.connect_decimals;
    for decoded in Decoding::all(documents).into_iter().filter(|it| can_decode || it.decode.is_none()) {
        let arrays = std::iter::once(None).chain(decoded.arrays().into_iter().map(Some));
        for found in arrays {
            let is_array = found.is_some();
            let view = View::of(&context.sample.sample, &decoded.documents, found);
            let proposal = json::propose(context, &decoded, &view);
            let outcomes = trial(&proposal.text, sample, TRIED_MAX)?;
            // Favor splitting an array only if its elements have their own device, time or metric. Otherwise they may be details
            // of one reading.
            let weight = match (proposal.has_values, is_array, proposal.has_own_identity) {
                (false, ..) => 0,
                (true, false, _) => 10,
                (true, true, true) => 15,
                (true, true, false) => 5,
            };
            let score = (outcomes.valid_readings() + outcomes.oversized() * OVERSIZED_READINGS) * weight + weight;
            if best.as_ref().is_none_or(|(highest, _)| score > *highest) {
                best = Some((score, proposal));
            }
        }
    }
    best.map(|(_, proposal)| proposal).ok_or(ProposeError::Empty)
}

fn detect_format(DecodedSample { sample, input, .. }: &DecodedSample) -> Result<ParsedSample, ProposeError> {
    let values = || sample.records.iter().enumerate().filter_map(|(at, record)| Some((at, record.value.as_deref()?)));
    let records = values().count();
    if records == 0 {
        return Err(ProposeError::Empty);
    }
    let documents_of = |value| structure::documents_of(value).or_else(|| Some(vec![texts::bare_word(value)?.into()]));
    let parsed: Vec<_> = values().filter_map(|(at, value)| Some((at, documents_of(value)?))).collect();
    let json = parsed.len();
    if json * 2 > records {
        let many = parsed.iter().filter(|(_, documents)| documents.len() > 1).count();
        let documents = parsed.into_iter().flat_map(|(record, all)| all.into_iter().map(move |it| (record, it)));
        let documents: Vec<_> = documents.map(|(record, value)| Document { record, value }).collect();
        let packs = documents.iter().filter(|document| senml::is_pack(&document.value)).count();
        return Ok(if packs * 2 > json && input.format == Format::Json && input.schema.is_none() {
            ParsedSample::Senml { documents: documents.into_iter().map(|it| it.value).collect(), records }
        } else {
            ParsedSample::Json { documents, records: RecordCounts { records, json, many } }
        });
    }
    let (mut lines, mut bad, mut influx) = (Vec::new(), 0, 0);
    for (good, bad_lines) in values().filter_map(|(_, value)| influx_to_json(value)) {
        influx += usize::from(!good.is_empty());
        bad += bad_lines;
        lines.extend(good);
    }
    if influx * 2 > records && lines.len() * 2 > bad {
        return Ok(ParsedSample::Influx { lines, bad });
    }
    Err(ProposeError::UnknownFormat { records, json, influx })
}
