//! Finds the schema id that a serializer wrote before a payload or into a header.

use serde::{Deserialize, Serialize};

use crate::decode::gzip;
use crate::{InputRecord, RecordPart, SchemaId};

/// The longest prefix that holds a schema id.
const PREFIX_BYTES_MAX: u64 = 9;

pub(super) const CONTAINER_MAGIC: &[u8] = b"Obj\x01";
const SINGLE_OBJECT_MAGIC: &[u8] = b"\xC3\x01";

/// How a record names its schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Framing {
    /// A zero byte and a 4-byte id before the payload, or a GUID in a header. Apicurio 3 also writes 4-byte ids.
    Confluent,
    /// The 8-byte global id of Apicurio 2, in a header or after a zero byte before the payload.
    Apicurio,
    /// avro: an object container file, which holds its schema and any number of datums.
    Container,
    /// avro: the single-object encoding, which names the schema by its fingerprint.
    SingleObject,
    /// The bare payload.
    None,
}

impl SchemaId {
    pub(super) fn parse(text: &str, framing: Framing) -> Option<Self> {
        match (framing, text.replace('-', "")) {
            (Framing::Apicurio | Framing::SingleObject, _) => text.parse().ok().map(Self::Global),
            (_, hex) if hex.len() == 32 => Some(Self::Guid(u128::from_str_radix(&hex, 16).ok()?.to_be_bytes())),
            _ => text.parse().ok().map(Self::Number),
        }
    }
}

pub struct Frame<'a> {
    pub(super) id: SchemaId,
    /// The bytes after the id, if the id is in a header.
    pub(super) header_rest: Option<&'a [u8]>,
    pub payload: &'a [u8],
}

impl Framing {
    /// The framing of Avro's own specification that the bytes begin with.
    pub fn of_avro(bytes: &[u8]) -> Option<Self> {
        let magics = [(CONTAINER_MAGIC, Self::Container), (SINGLE_OBJECT_MAGIC, Self::SingleObject)];
        magics.into_iter().find(|(magic, _)| bytes.starts_with(magic)).map(|(_, framing)| framing)
    }

    /// `None` if the bytes do not have this framing.
    #[inline]
    pub fn split<'a>(self, part: RecordPart, record: &InputRecord<'a>, bytes: &'a [u8]) -> Option<Frame<'a>> {
        let header = record.header(match (self, part) {
            (Self::None | Self::Container, _) => return None,
            (Self::SingleObject, _) => {
                let (id, payload) = bytes.strip_prefix(SINGLE_OBJECT_MAGIC)?.split_first_chunk()?;
                return Some(Frame { id: SchemaId::Global(u64::from_le_bytes(*id)), header_rest: None, payload });
            }
            (Self::Confluent, RecordPart::Value) => "__value_schema_id",
            (Self::Confluent, RecordPart::Key) => "__key_schema_id",
            (Self::Apicurio, RecordPart::Value) => "apicurio.value.globalId",
            (Self::Apicurio, RecordPart::Key) => "apicurio.key.globalId",
        });
        let (id, rest) = match (self, header, bytes) {
            (Self::Confluent, Some([1, rest @ ..]), _) => {
                rest.split_first_chunk().map(|(id, rest)| (SchemaId::Guid(*id), rest))?
            }
            (Self::Confluent, Some([0, rest @ ..]), _) | (Self::Confluent, None, [0, rest @ ..]) => {
                rest.split_first_chunk().map(|(id, rest)| (SchemaId::Number(u32::from_be_bytes(*id)), rest))?
            }
            (Self::Apicurio, Some(rest), _) | (Self::Apicurio, None, [0, rest @ ..]) => {
                rest.split_first_chunk().map(|(id, rest)| (SchemaId::Global(u64::from_be_bytes(*id)), rest))?
            }
            _ => return None,
        };
        Some(Frame { id, header_rest: header.map(|_| rest), payload: if header.is_some() { bytes } else { rest } })
    }

    #[inline]
    pub(super) fn schema_id(self, part: RecordPart, record: &InputRecord<'_>, may_be_gzip: bool) -> Option<SchemaId> {
        let (mut bytes, mut start) = (part.of(record)?, Vec::new());
        if may_be_gzip && gzip::is_gzip(bytes) {
            gzip::read_start(bytes, PREFIX_BYTES_MAX, &mut start).ok()?;
            bytes = &start;
        }
        self.split(part, record, bytes).map(|frame| frame.id)
    }
}

/// The schema ids that the value and the key seem to have, when the framing is not known.
pub fn possible_schema_ids(record: &InputRecord<'_>) -> [Option<SchemaId>; 2] {
    [RecordPart::Value, RecordPart::Key].map(|part| {
        // Registries count from 1, so four zero bytes are the upper half of a longer id. A huge id is some other data.
        let short = Framing::Confluent
            .schema_id(part, record, true)
            .filter(|id| !matches!(id, SchemaId::Number(0 | 0x100_0000..)));
        short.or_else(|| Framing::Apicurio.schema_id(part, record, true).filter(|id| *id < SchemaId::Global(1 << 32)))
    })
}
