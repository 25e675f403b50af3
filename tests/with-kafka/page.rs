//! The status page in a real browser, on a real cluster.

#![allow(clippy::print_stdout, reason = "what the browser's part says stands with the test's result")]

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{SystemTime, UNIX_EPOCH};

use hotspare_harness::WITHIN;
use hotspare_harness::broker::Broker;
use hotspare_harness::cluster::TestCluster;
use hotspare_harness::node::Node;
use hotspare_harness::records::Rec;

const TOKEN: &str = "alice-0123456789-0123456789-0123456789";
const DEVICE: &str = "boiler 7";

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/status-page")
}

fn on_path(program: &str) -> Option<PathBuf> {
    std::env::split_paths(&std::env::var_os("PATH")?).map(|folder| folder.join(program)).find(|path| path.is_file())
}

/// A Node.js command. Records a skip and returns `None` if the npm packages are missing.
fn node_js(program: &str, what: &str) -> Option<Command> {
    let is_there = on_path(program).is_some() && folder().join("node_modules").is_dir();
    if !is_there {
        hotspare_harness::skip(what, "it needs Node.js, and `npm ci` in tests/status-page");
    }
    is_there.then(|| {
        let mut command = Command::new(program);
        command.current_dir(folder());
        command
    })
}

#[test]
fn the_scripts_of_the_page_are_typed_and_formatted() {
    let Some(mut npm) = node_js("npm", "the types of the status page") else { return };
    let output = npm.args(["run", "check"]).output().expect("npm runs");
    let text = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{text}");
}

/// Ends with the test.
struct Browser(Child);

impl Drop for Browser {
    fn drop(&mut self) {
        // An error means that the process has already exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn the_page_shows_and_does_what_operators_need() {
    use_the_page("plant", "all others");
}

#[test]
fn the_page_shows_nothing_old_as_current() {
    use_the_page("plant-b", "panels");
}

/// Starts a cluster of this name, and runs a part of the browser's scenarios on it.
fn use_the_page(name: &str, part: &str) {
    let Some(mut node) = node_js("node", "the status page") else { return };
    let Some(chromium) = on_path("chromium") else {
        return hotspare_harness::skip("the status page", "there is no chromium");
    };
    let dir = tempfile::tempdir().expect("a folder");
    let tokens = dir.path().join("tokens");
    std::fs::write(&tokens, format!("alice admin {TOKEN}\n")).expect("a file");
    let webhook = hotspare_harness::webhook::Webhook::start();
    let mut cluster = TestCluster::of(Broker::shared(), 3, 3)
        // The browser moves actives, and expects them to stay where it has put them.
        .config(&format!("[auth]\ntokens_file = {tokens:?}\n[replication]\nstandbys = 2\n[planner]\nrebalance = false"))
        .config(&format!("[cluster]\nname = {name:?}\n[window]\nsize = \"1h\""))
        .config("[output.increase]\n[[alarm]]\nname = 'warm'\nraise = 'value > 25'\nonly = 'row.site != \"\"'\nsummary = 'Check the door.'\nlabels.severity = 'critical'\n\
            [[alarm]]\nname = 'low'\nraise = 'latest.value < 19'")
        .config("devices = { key = 'serial', columns = { site = '<b>north' } }")
        .config(&format!("delivery.webhook.url = {:?}", webhook.url()))
        .start();
    let now_s = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_secs();
    let reading = |second: u64| {
        let value = 20.0 + f64::from(u32::try_from(second % 60).expect("small")) / 10.0;
        Rec::new(0, DEVICE, format!(r#"{{"device":"{DEVICE}","ts":{},"value":{value}}}"#, now_s - 60 + second))
    };
    cluster.broker.produce(&cluster.topic, &(0..60).map(reading).collect::<Vec<_>>());

    let pump = |number: u8| {
        let body =
            format!(r#"{{"device":"pump {number}","ts":{},"value":18.499999999999993}}"#, now_s + u64::from(number));
        Rec::new((number % 3).into(), format!("pump {number}"), body)
    };
    cluster.broker.produce(&cluster.topic, &(0..60).map(pump).collect::<Vec<_>>());
    let pages: Vec<_> = cluster.nodes.iter().map(|node| format!("http://{}", node.http)).collect();
    node.arg("page.js")
        .env("PAGES", pages.join(","))
        .env("PART", part)
        .env("TOKEN", TOKEN)
        .env("DEVICE", DEVICE)
        .env("CHROMIUM", chromium);
    if let Some(pictures) = std::env::var_os("HOTSPARE_TEST_PICTURES") {
        node.env("PICTURES", pictures);
    }
    let mut browser = Browser(node.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("node runs"));
    let mut answers = browser.0.stdin.take().expect("a pipe");
    let mut failure = String::new();
    for line in BufReader::new(browser.0.stdout.take().expect("a pipe")).lines() {
        let line = line.expect("text");
        match line.strip_prefix("! ") {
            Some(order) => writeln!(answers, "{}", obey(&mut cluster, order)).expect("the browser listens"),
            None if line.starts_with("FAILED") => failure = line,
            None => println!("{line}"),
        }
    }
    let status = browser.0.wait().expect("it can be waited for");
    assert!(status.success(), "the browser's part ended with {status}: {failure}");
}

/// Executes a request of the browser script, and returns the slot of the affected node.
fn obey(cluster: &mut TestCluster<'_>, order: &str) -> String {
    let words: Vec<&str> = order.split(' ').collect();
    let number = words.last().and_then(|word| word.parse::<u32>().ok());
    let node = match (&words[..], number) {
        (["start"], _) => {
            cluster.nodes.iter_mut().filter_map(|node| (!node.is_running()).then_some(node)).for_each(Node::start);
            cluster.wait_ready();
            return String::new();
        }
        ([.., "active", _], Some(partition)) => cluster.wait_active(partition, WITHIN),
        (["kill", _], Some(node)) => usize::try_from(node).expect("small"),
        _ => panic!("\"{order}\" is no order"),
    };
    if words[0] == "kill" {
        cluster.nodes[node].kill9();
    }
    cluster.nodes[node].slot.clone()
}
