//! Tests that run in a child process, because they change process-wide state.

use std::process::Command;

use super::*;

const FOLDER: &str = "HOTSPARE_TEST_CHECKPOINT_FOLDER";

/// Runs the test `name` of this file alone, in another process started through `sh -c "<before>; exec ..."`.
fn run(name: &str, before: &str, folder: &Folder, failpoints: &str) -> std::process::Output {
    Command::new("sh")
        .args(["-c", &format!("{before}; exec \"$0\" \"$@\"")])
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", &format!("checkpoint::tests::in_a_child::{name}"), "--ignored", "--nocapture"])
        .env(FOLDER, folder.directory.path())
        .env("FAILPOINTS", failpoints)
        .output()
        .unwrap()
}

#[test]
#[ignore = "the second process of the tests below"]
fn writes_a_large_one_and_fails() {
    let Some(path) = std::env::var_os(FOLDER) else { return };
    let _failpoints = fail::FailScenario::setup();
    let (folder, entries) = (Folder::at(path.as_ref()), some_entries(2000, 1000));
    let error = folder.write(&header_of(&entries, 20), &entries).unwrap_err();
    assert!(matches!(error, CheckpointError::Io { action: "write", .. }), "{error}");
    assert_eq!(folder.offsets(), [10]);
}

#[test]
#[ignore = "the second process of the tests below"]
fn writes_one_and_is_killed() {
    let Some(path) = std::env::var_os(FOLDER) else { return };
    let _failpoints = fail::FailScenario::setup();
    Folder::at(path.as_ref()).write_small(20);
}

#[test]
fn a_write_that_the_system_or_a_failpoint_refuses_leaves_the_old_one() {
    // Limit files to 64 blocks and ignore SIGXFSZ, so that write(2) fails.
    for (before, failpoints) in [("trap '' XFSZ; ulimit -f 64", ""), (":", "checkpoint_write_error=3*off->return")] {
        let (folder, path, bytes) = Folder::with_one();
        let child = run("writes_a_large_one_and_fails", before, &folder, failpoints);
        let printed = String::from_utf8_lossy(&child.stdout);
        assert!(child.status.success() && printed.contains("1 passed"), "{printed}");
        assert_eq!(folder.only_file(), path);
        assert_eq!(fs::read(&path).unwrap(), bytes);
    }
}

#[test]
fn killed_before_the_rename_the_old_one_is_used_and_after_it_the_new_one() {
    for (failpoints, newest) in [("checkpoint_before_rename=panic", 10), ("checkpoint_after_rename=panic", 20)] {
        let (folder, ..) = Folder::with_one();
        assert!(!run("writes_one_and_is_killed", ":", &folder, failpoints).status.success(), "{failpoints}");
        assert_eq!(folder.newest().header.changelog_offset, Offset(newest), "{failpoints}");
    }
}
