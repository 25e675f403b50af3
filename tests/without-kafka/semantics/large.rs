//! A file that is larger than the memory.

use std::io::Write as _;
use std::process::Command;

/// The memory limit. The input file is 50 % larger.
const MEMORY_KIB: u32 = 96 * 1024;

#[test]
fn a_file_of_rejected_records_may_be_larger_than_the_memory() {
    let folder = tempfile::tempdir().expect("a folder");
    let (config, records) = (folder.path().join("config.toml"), folder.path().join("payloads"));
    std::fs::write(&config, "[input]\ntopic = \"t\"\n").expect("written");
    let mut file = std::fs::File::create(&records).expect("a file");
    let line = format!("{}\n", "x".repeat(99_999));
    for _ in 0..1500 {
        file.write_all(line.as_bytes()).expect("written");
    }
    let tried = Command::new("sh")
        .args(["-c", "ulimit -v $1 && shift && exec \"$@\"", "sh", &MEMORY_KIB.to_string()])
        .args([env!("CARGO_BIN_EXE_hotspare"), "try", "--config"])
        .args([&config, &records])
        .output()
        .expect("sh");
    let (out, err) = (String::from_utf8_lossy(&tried.stdout), String::from_utf8_lossy(&tried.stderr));
    assert!(tried.status.success(), "{err}");
    assert_eq!(out.lines().filter(|line| line.starts_with("{\"dead_letter\":")).count(), 1500);
}
