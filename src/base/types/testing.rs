//! Helpers for the tests of all crates.

use std::io::Write;
use std::path::Path;

use proptest::test_runner::{Config, FileFailurePersistence, RngSeed};

#[must_use]
pub fn repository_root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(3).expect("this crate is in src/base/types")
}

/// Fails unless a generated file has this content. If `HOTSPARE_WRITE_DOCS` is set, writes the file first.
pub fn assert_up_to_date(file: &str, text: &str) {
    let path = repository_root().join(file);
    if std::env::var_os("HOTSPARE_WRITE_DOCS").is_some() {
        std::fs::write(&path, text).unwrap();
    }
    let found = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(found == text, "{file} is out of date. Repair: HOTSPARE_WRITE_DOCS=1 tests/run up_to_date");
}

/// Reports that this machine cannot run a test. Writes to uncaptured stderr, and to the file in `HOTSPARE_TEST_SKIPPED`
/// for the summary of `tests/run`.
pub fn skip(what: &str, reason: &str) {
    let line = format!("SKIPPED: {what}: {reason}\n");
    let _ = std::io::stderr().write_all(line.as_bytes());
    if let Some(path) = std::env::var_os("HOTSPARE_TEST_SKIPPED") {
        let file = std::fs::File::options().create(true).append(true).open(path);
        file.and_then(|mut file| file.write_all(line.as_bytes())).expect("the file of skipped tests can be written");
    }
}

/// How much of something a test does. `tests/run long` takes the second value.
pub fn budget<T>(usual: T, long: T) -> T {
    if std::env::var_os("HOTSPARE_TEST_LONG").is_some() { long } else { usual }
}

/// Runs this many cases, and keeps the seeds of failures in `FILE.regressions` beside the test's `FILE.rs`.
///
/// The cases are the same in each run, except in `tests/run long`. `PROPTEST_RNG_SEED` and `PROPTEST_CASES` draw others.
#[must_use]
pub fn cases(cases: u32) -> Config {
    let rng_seed = budget(RngSeed::Fixed(1), RngSeed::Random);
    Config { cases, rng_seed, ..Config::with_failure_persistence(FileFailurePersistence::WithSource("regressions")) }
}
