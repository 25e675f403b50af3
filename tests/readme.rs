//! Runs the configuration and the commands of the README, and checks the window that it shows.

#![allow(unreachable_pub, reason = "a test")]

use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use hotspare_harness::broker::Broker;
use hotspare_harness::ports::Port;
use rustix::process::{Pid, Signal, kill_process_group};

const README: &str = include_str!("../README.md");
/// A timeout that is generous enough for a busy machine.
const WITHIN: Duration = Duration::from_secs(120);

/// The code blocks of a language, in their order.
fn blocks(language: &str) -> Vec<&'static str> {
    let begin = format!("```{language}\n");
    README.split(&begin).skip(1).filter_map(|rest| rest.split("\n```").next()).collect()
}

#[test]
fn a_new_user_sees_the_window_that_the_readme_shows() {
    let [reading, window] = blocks("json")[..] else { panic!("the README has one reading and its window") };
    let commands = blocks("sh").into_iter().find(|block| block.contains("hotspare node")).expect("the commands");
    assert!(commands.contains(reading), "the commands send another reading than the README shows");
    let folder = tempfile::tempdir().expect("a folder");
    std::fs::write(folder.path().join("hotspare.toml"), blocks("toml")[0]).expect("a file");
    let program = Path::new(env!("CARGO_BIN_EXE_hotspare")).parent().expect("a folder");
    let path = format!("{}:{}", program.display(), std::env::var("PATH").expect("a PATH"));
    // Replace the default ports with free ones.
    let (peers, http) = (Port::reserve(), Port::reserve());
    let mut shell = Command::new("bash");
    shell
        .args(["-c", commands])
        .current_dir(folder.path())
        .envs([("PATH", path), ("HOTSPARE_PEERS__LISTEN", peers.address()), ("HOTSPARE_HTTP__LISTEN", http.address())])
        .env("HOTSPARE_KAFKA__PROPERTIES__BOOTSTRAP_SERVERS", Broker::shared().bootstrap())
        .process_group(0)
        .stdout(Stdio::piped());
    let mut shell = shell.spawn().expect("bash runs");
    let (told, lines) = mpsc::channel();
    let output = BufReader::new(shell.stdout.take().expect("a pipe"));
    let reading = std::thread::spawn(move || output.lines().map_while(Result::ok).try_for_each(|line| told.send(line)));
    let mut found: Vec<String> = Vec::new();
    while found.last().is_none_or(|last| last != window)
        && let Ok(line) = lines.recv_timeout(WITHIN)
    {
        found.push(line);
    }
    let group = Pid::from_child(&shell);
    kill_process_group(group, Signal::KILL).expect("the node and the reader of outputs end");
    shell.wait().expect("bash has ended");
    drop(lines);
    let _ = reading.join();
    let log = hotspare_harness::tail_of(&folder.path().join("node.log"), 20);
    assert_eq!(found.last().map(String::as_str), Some(window), "{found:#?}\n{log}");
}
