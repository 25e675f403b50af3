//! Checks the semantics against the documented cases, real data and the Python reference.

mod alarms;
mod cases;
mod data;
mod explain;
mod exports;
mod formats;
mod golden;
mod large;
mod latest;
mod meters;
mod mistakes;
mod payloads;
mod propose;
mod reference;

use hotspare_advice::sample::{Options, Report, Source, TryError};
use std::io::Write;
use std::path::{Path, PathBuf};

/// A path under `tests/`.
fn beside(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests").join(name)
}

/// What `hotspare try` prints for a configuration and a file of records.
fn tried(config: &str, records: &str) -> String {
    with_files(config, records, hotspare_advice::sample::run).0
}

/// What `hotspare try --explain` prints.
fn explained(config: &str, records: &str) -> String {
    with_files(config, records, hotspare_advice::sample::explain).0
}

fn with_files(
    config: &str,
    records: &str,
    run: impl Fn(&Path, Options<'_>, Source<'_>, &mut dyn Write) -> Result<Report, TryError>,
) -> (String, Report) {
    let folder = tempfile::tempdir().expect("a folder");
    let (config_path, records_path) = (folder.path().join("config.toml"), folder.path().join("records.jsonl"));
    std::fs::write(&config_path, config).expect("written");
    std::fs::write(&records_path, records).expect("written");
    let mut out = Vec::new();
    let report = run(&config_path, Options::default(), Source::File(&records_path), &mut out)
        .unwrap_or_else(|error| panic!("{error}\n{config}"));
    (String::from_utf8(out).expect("UTF-8"), report)
}
