//! Records and configurations for the tests of this crate and of `hotspare-windows`.

use hotspare_types::Offset;

use crate::InputRecord;

/// `[input]` with a format, and more lines.
pub fn input(format: &str, rest: &str) -> String {
    format!("[input]\ntopic = 't'\nformat = '{format}'\n{rest}\n")
}

/// The `[input.schema]` table for bare payloads of this schema.
pub fn schema_file(text: &str) -> String {
    format!("[input.schema]\nfile = 's'\ncontents.s = {}\n", toml::Value::from(text))
}

pub fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    std::io::Write::write_all(&mut encoder, bytes).unwrap();
    encoder.finish().unwrap()
}

pub fn record(value: &[u8]) -> InputRecord<'_> {
    InputRecord { offset: Offset(0), timestamp_ms: 1_704_067_200_000, key: None, value: Some(value), headers: vec![] }
}

/// The schema of [`container`].
pub const AVRO_READING: &str =
    r#"{"type":"record","name":"R","fields":[{"name":"device_id","type":"string"},{"name":"value","type":"long"}]}"#;

/// An Avro container with one block for each datum.
pub fn container(codec: &str, datums: &[&[u8]]) -> Vec<u8> {
    let sized = |bytes: &[u8]| {
        let mut out = Vec::new();
        hotspare_types::bytes::write_varint(&mut out, 2 * bytes.len() as u64);
        [&out, bytes].concat()
    };
    let header = ["avro.schema", AVRO_READING, "avro.codec", codec].map(|text| sized(text.as_bytes())).concat();
    let blocks = datums.iter().flat_map(|datum| {
        let compressed = gzip(datum);
        let (deflated, checksum) = compressed[10..compressed.len() - 4].split_last_chunk().unwrap();
        let checksum = u32::from_le_bytes(*checksum).to_be_bytes();
        let block = match codec {
            "deflate" => deflated.to_vec(),
            "snappy" => [&snap::raw::Encoder::new().compress_vec(datum).unwrap()[..], &checksum].concat(),
            _ => datum.to_vec(),
        };
        [&[2][..], &sized(&block), &[7; 16]].concat()
    });
    [&b"Obj\x01\x04"[..], &header, &[0], &[7; 16], &Vec::from_iter(blocks)].concat()
}
