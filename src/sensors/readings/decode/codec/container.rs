//! Avro object container files, each of which holds its own schema. SEMANTICS 3.8.

use std::collections::BTreeMap;
use std::io::Read;

use super::avro;
use super::cursor::Cursor;
use super::framing::CONTAINER_MAGIC;
use super::schema_files::CONTENT_BYTES_MAX;
use super::schemas::{Schema, SchemaBundle, SchemaKind};
use crate::decode::document::DecodeError;

/// Compiling a schema costs as much as reading hundreds of records, so the latest ones are kept.
const SCHEMAS_KEPT: usize = 16;

/// The container that was opened last.
#[derive(Debug, Default)]
pub(super) struct Container {
    /// The last one belongs to this container.
    schemas: Vec<(String, Schema)>,
    /// The decompressed blocks, concatenated.
    pub(super) datums: Vec<u8>,
    pub(super) count: u64,
}

impl Container {
    pub(super) fn open(&mut self, bytes: &[u8], bytes_max: u32) -> Result<(), DecodeError> {
        let mut input = Cursor(bytes.strip_prefix(CONTAINER_MAGIC).ok_or(DecodeError::NoContainer)?);
        let (mut schema, mut codec): (&[u8], &[u8]) = (b"", b"null");
        while let count @ (..=-1 | 1..) = input.signed()? {
            if count < 0 {
                input.signed()?; // the size of the block in bytes
            }
            for _ in 0..count.unsigned_abs() {
                match (avro::bytes(&mut input, None)?, avro::bytes(&mut input, None)?) {
                    (b"avro.schema", text) => schema = text,
                    (b"avro.codec", name) => codec = name,
                    _ => {}
                }
            }
        }
        self.select(
            std::str::from_utf8(schema).ok().filter(|text| text.len() <= CONTENT_BYTES_MAX).unwrap_or_default(),
        );
        let marker = input.array::<16>()?;
        self.datums.clear();
        self.count = 0;
        while !input.0.is_empty() {
            let count = input.signed()?.try_into().map_err(|_| DecodeError::Truncated)?;
            self.count = self.count.saturating_add(count);
            self.append(codec, avro::bytes(&mut input, None)?, bytes_max as usize)?;
            if input.array()? != marker {
                return Err(DecodeError::BadBlock);
            }
        }
        Ok(())
    }

    pub(super) fn plan(&self) -> Result<&avro::Plan, DecodeError> {
        if let Some((_, Schema::Avro(plan))) = self.schemas.last() { Ok(plan) } else { Err(DecodeError::BadOwnSchema) }
    }

    fn select(&mut self, text: &str) {
        let known = self.schemas.iter().rposition(|(known, _)| known == text).map(|index| self.schemas.remove(index));
        self.schemas.drain(..self.schemas.len().saturating_sub(SCHEMAS_KEPT - 1));
        self.schemas.push(known.unwrap_or_else(|| {
            let bundle = SchemaBundle { kind: SchemaKind::Avro, text: text.to_owned(), references: BTreeMap::new() };
            (text.to_owned(), Schema::compile(&bundle))
        }));
    }

    fn append(&mut self, codec: &[u8], block: &[u8], bytes_max: usize) -> Result<(), DecodeError> {
        let left = bytes_max - self.datums.len();
        let is_valid = match codec {
            b"null" => (&mut &*block).read_to_end(&mut self.datums).is_ok(),
            b"deflate" => {
                flate2::bufread::DeflateDecoder::new(block).take(left as u64 + 1).read_to_end(&mut self.datums).is_ok()
            }
            b"snappy" => {
                let (compressed, checksum) = block.split_last_chunk().ok_or(DecodeError::BadBlock)?;
                if snap::raw::decompress_len(compressed).is_ok_and(|length| length > left) {
                    return Err(DecodeError::TooLarge);
                }
                let plain = snap::raw::Decoder::new().decompress_vec(compressed).map_err(|_| DecodeError::BadBlock)?;
                let mut crc = flate2::Crc::new();
                crc.update(&plain);
                self.datums.extend(plain);
                crc.sum() == u32::from_be_bytes(*checksum)
            }
            _ => return Err(DecodeError::UnknownCodec),
        };
        if self.datums.len() > bytes_max {
            return Err(DecodeError::TooLarge);
        }
        if is_valid { Ok(()) } else { Err(DecodeError::BadBlock) }
    }
}
