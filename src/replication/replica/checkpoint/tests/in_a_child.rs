//! Tests that run in a child process, because they change process-wide state.

use std::process::Command;

use super::*;

const FOLDER: &str = "HOTSPARE_TEST_CHECKPOINT_FOLDER";

/// Runs [`write_a_large_one`] in another process, started through `sh -c "<before>; exec ..."`. Returns why it has failed.
fn failure(before: &str, folder: &Folder, failpoints: &str) -> String {
    let child = Command::new("sh")
        .args(["-c", &format!("{before}; exec \"$0\" \"$@\"")])
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", "checkpoint::tests::in_a_child::write_a_large_one", "--ignored", "--nocapture"])
        .env(FOLDER, folder.directory.path())
        .env("FAILPOINTS", failpoints)
        .output();
    String::from_utf8(child.unwrap().stderr).unwrap()
}

#[test]
#[ignore = "the second process of the tests below"]
fn write_a_large_one() {
    let Some(path) = std::env::var_os(FOLDER) else { return };
    let (_failpoints, entries) = (fail::FailScenario::setup(), some_entries(2000, 1000));
    Folder::at(path.as_ref()).write(&header_of(&entries, 20), &entries).unwrap();
}

#[test]
fn a_write_that_the_system_or_a_failpoint_refuses_leaves_the_old_one() {
    // Limit files to 64 blocks and ignore SIGXFSZ, so that write(2) fails.
    for (before, failpoints) in [("trap '' XFSZ; ulimit -f 64", ""), (":", "checkpoint_write_error=3*off->return")] {
        let (folder, path, bytes) = Folder::with_one();
        let failure = failure(before, &folder, failpoints);
        assert!(failure.contains("Io { action: \"write\""), "{failure}");
        assert_eq!(folder.only_file(), path);
        assert_eq!(fs::read(&path).unwrap(), bytes);
    }
}

#[test]
fn killed_before_the_rename_the_old_one_is_used_and_after_it_the_new_one() {
    for (failpoints, newest) in [("checkpoint_before_rename=panic", 10), ("checkpoint_after_rename=panic", 20)] {
        let (folder, ..) = Folder::with_one();
        assert!(failure(":", &folder, failpoints).contains("failpoint checkpoint_"), "{failpoints}");
        assert_eq!(folder.newest().header.changelog_offset, Offset(newest), "{failpoints}");
    }
}
