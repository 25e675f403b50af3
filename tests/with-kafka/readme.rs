//! A user's first day: runs the commands of the getting-started page as they are written, on the reading of the README.

use std::fs;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command};

use hotspare_harness::broker::Broker;
use hotspare_harness::cluster::PATIENT;
use hotspare_harness::ports::Port;
use hotspare_harness::records::Rec;
use hotspare_harness::{WITHIN, skip, tail_of, wait_until_or_explain};
use rustix::process::{Pid, Signal, kill_process_group};

const README: &str = include_str!("../../README.md");
const GUIDE: &str = include_str!("../../docs/guide/getting-started.md");

/// The code blocks of a language, in their order.
fn blocks<'a>(page: &'a str, language: &str) -> Vec<&'a str> {
    page.split(&format!("```{language}\n")).skip(1).filter_map(|rest| rest.split("\n```").next()).collect()
}

/// A script that runs in a folder and stops at the first error. Dropping it kills all that it has started.
struct Terminal<'a> {
    shell: Child,
    folder: &'a Path,
    output: tempfile::NamedTempFile,
}

impl<'a> Terminal<'a> {
    fn run(folder: &'a Path, http: &Port, script: &str) -> Self {
        let programs = Path::new(env!("CARGO_BIN_EXE_hotspare")).parent().expect("a folder");
        let output = tempfile::NamedTempFile::new().expect("a file");
        let shell = Command::new("bash")
            .args(["-ec", &format!("exec 2>&1\n{script}")])
            .current_dir(folder)
            .env("PATH", format!("{}:{}", programs.display(), std::env::var("PATH").expect("a PATH")))
            // A busy machine must cause neither a failover nor a failed drill.
            .envs(PATIENT.map(|(section, key, value)| (format!("hotspare_{section}__{key}").to_uppercase(), value)))
            .envs(["HOTSPARE_FAILOVER__OBJECTIVE", "HOTSPARE_FAILOVER__OBJECTIVE_SILENT"].map(|name| (name, "60s")))
            .envs(["HOTSPARE_HTTP__LISTEN", "HOTSPARE_SERVER"].map(|name| (name, http.address())))
            .stdout(output.reopen().expect("the file"))
            .process_group(0)
            .spawn();
        Self { shell: shell.expect("bash runs"), folder, output }
    }

    /// Waits until the output contains `text`, and returns the output.
    fn wait_for(&mut self, text: &str) -> String {
        let read = || fs::read_to_string(&self.output).unwrap_or_default();
        let explain = || read() + &tail_of(&self.folder.join("plant-local/node-1.log"), 20);
        let check = || {
            let has_ended = self.shell.try_wait().expect("a status").is_some();
            let found = Some(read()).filter(|output| output.contains(text));
            assert!(found.is_some() || !has_ended, "the script ended without {text:?}:\n{}", explain());
            found
        };
        wait_until_or_explain(text, 2 * WITHIN, check, explain)
    }
}

impl Drop for Terminal<'_> {
    fn drop(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.shell), Signal::KILL);
        let _ = self.shell.wait();
    }
}

#[test]
fn the_guide_leads_from_a_topic_to_a_passed_drill_and_stops_everything() {
    let folder = tempfile::tempdir().expect("a folder");
    // The page names its cluster and topic, so it needs a broker of its own.
    let (folder, broker, http) = (folder.path(), Broker::start(&[]), Port::reserve());
    let start = |script: &str| Terminal::run(folder, &http, &script.replace("localhost:9092", broker.bootstrap()));
    let run = |script: &str| start(&format!("{script}\nwait\necho end of the script")).wait_for("end of the script");
    let [no_topic, five_commands, with_prometheus] = blocks(GUIDE, "sh")[..] else {
        panic!("the page has other blocks")
    };
    let [reading, window] = blocks(README, "json")[..] else { panic!("the README has one reading and its window") };
    broker.create_topic("readings", 4, &[]);
    broker.produce("readings", &[Rec::new(3, "a1", reading)]);
    run(no_topic);

    assert_eq!(five_commands.lines().count(), 5);
    let output = run(five_commands);
    for text in
        ["\"window_start_ms\":", "status page at http://", "verdict: pass", "restarting it", "stopped all nodes"]
    {
        assert!(output.contains(text), "{text}: {output}");
    }
    assert!(std::net::TcpStream::connect(http.address()).is_err(), "a node is still running");
    assert!(run("hotspare outputs --device a1 -n 1").starts_with(&format!("{window}\nend")));

    let other = run("hotspare topics check --set cluster.expected_slots=x,y,z || echo exit $?");
    assert!(other.contains("\"plant-changelog\" belongs to cluster") && other.contains("exit 3"), "{other}");
    let missing = run("hotspare topics check --set cluster.name=second --set node.data_dir=plant-local/node-1 || true");
    let repair = missing.lines().find_map(|line| line.split_once("Repair: ")).expect("a repair").1;
    assert!(run(&format!("{repair} --set cluster.name=second --dry-run")).contains("would create changelog topic"));

    if Command::new("promtool").arg("--version").output().is_err() {
        return skip("getting started", "Prometheus is missing");
    }
    let (running, stop) = with_prometheus.rsplit_once('\n').expect("the last line stops the cluster");
    let mut second =
        start(&format!("{running}\necho end of the page\nuntil [ -e stop ]; do sleep 0.1; done\n{stop}\nwait"));
    let output = second.wait_for("end of the page");
    assert!(output.contains("  kill  ") && output.contains("  pass  "), "{output}");
    let prometheus = output.lines().find_map(|line| line.split_once("alerts at ")).expect("an address").1;
    let query = "count(hotspare_outage_last_seconds{cause=\"planned_stop\"})";
    start(&format!("while sleep 0.5; do promtool query instant {prometheus} '{query}' || true; done"))
        .wait_for("=> 3 ");
    changed_settings_are_shown_and_not_undone_by_accident(&run);
    let unknown = run("hotspare windows a2\nhotspare reset-device a2 --dry-run");
    assert_eq!(unknown.matches("The most similar devices: \"a1\"").count(), 2, "{unknown}");
    fs::write(folder.join("stop"), "").expect("a file");
    second.wait_for("stopped all nodes");
}

fn changed_settings_are_shown_and_not_undone_by_accident(run: &dyn Fn(&str) -> String) {
    run("sed 's/grace = \"5m\"/grace = \"7m\"/' hotspare.toml >new.toml\n\
         hotspare config apply --config new.toml --token-file plant-local/token --wait 2m");
    let shown = run("hotspare config show");
    assert!(shown.contains("grace = \"7m\""), "{shown}");
    let round_trip = "{ sed '/^\\[input\\]/,$d' hotspare.toml; hotspare config show; } >shown.toml\nhotspare config diff --config shown.toml";
    assert!(run(round_trip).contains("the same settings"));
    run("until hotspare status | grep -q 'are older than the cluster'; do sleep 0.2; done");
    assert!(run("hotspare config apply --dry-run </dev/null").contains("it would undo that change"));
    let history = run("hotspare history --since 1h");
    assert!(history.contains("change setting window.grace: \"5m\" → \"7m\"  by local  done"), "{history}");
    assert!(run("hotspare history --since 2999-01-01").starts_with("no events"));
}
