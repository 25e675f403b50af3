//! Files of the project that are written from its types.

use std::path::Path;

/// Fails if a file is not this text; with `HOTSPARE_WRITE_DOCS` it is written.
pub(crate) fn assert_up_to_date(file: &str, text: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(file);
    if std::env::var_os("HOTSPARE_WRITE_DOCS").is_some() {
        std::fs::write(&path, text).unwrap();
    }
    let found = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(found == text, "{file} is old: HOTSPARE_WRITE_DOCS=1 cargo test --lib up_to_date");
}
