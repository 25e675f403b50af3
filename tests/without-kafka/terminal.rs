//! What a command shows only on a terminal.

use std::fs;
use std::process::Command;

#[test]
fn try_shows_its_progress_on_a_terminal_and_erases_it_before_the_results() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("settings.toml"), "input.topic = 'readings'\nwindow.size = '1h'\n").unwrap();
    fs::write(folder.path().join("sample"), "{\"device_id\":\"a\",\"ts\":1700000000000,\"value\":1}\n".repeat(5000))
        .unwrap();
    let on_terminal = |redirection: &str| {
        let line = format!("\"$HOTSPARE\" try --config settings.toml sample {redirection}");
        let mut script = Command::new("script");
        script.args(["--quiet", "--return", "--command", &line, "/dev/null"]).current_dir(folder.path());
        let output = script.env("HOTSPARE", env!("CARGO_BIN_EXE_hotspare")).env("TERM", "xterm").output().unwrap();
        let shown = String::from_utf8(output.stdout).unwrap();
        assert!(output.status.success(), "{shown}");
        shown
    };
    let shown = on_terminal("");
    let (progress, results) = shown.rsplit_once("\x1b[2K").expect("an erased line");
    assert!(
        progress.contains("% read") && results.starts_with("{\"counters\"") && !results.contains("% read"),
        "{shown:?}"
    );
    assert_eq!(on_terminal("2>&1 | cat"), results);
}
