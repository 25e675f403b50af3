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
