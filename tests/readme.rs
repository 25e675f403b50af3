//! A user's first day: runs the files and commands of the README and of the getting-started page, in their order.

use std::fs;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command};

use hotspare_harness::broker::Broker;
use hotspare_harness::ports::Port;
use hotspare_harness::{WITHIN, skip, tail_of, wait_until_or_explain};
use rustix::process::{Pid, Signal, kill_process_group};

const README: &str = include_str!("../README.md");
const GUIDE: &str = include_str!("../docs/guide/getting-started.md");
/// Timings must not decide the test, so a busy machine causes neither a failover nor a failed drill.
const PATIENT: [(&str, &str); 5] = [
    ("HOTSPARE_FAILOVER__OBJECTIVE", "60s"),
    ("HOTSPARE_FAILOVER__OBJECTIVE_SILENT", "60s"),
    ("HOTSPARE_FAILOVER__SUSPECT_AFTER", "3s"),
    ("HOTSPARE_FAILOVER__STUCK_AFTER", "20s"),
    ("HOTSPARE_FAILOVER__STALLED_AFTER", "20s"),
];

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
    fn run(folder: &'a Path, script: &str) -> Self {
        let programs = Path::new(env!("CARGO_BIN_EXE_hotspare")).parent().expect("a folder");
        let output = tempfile::NamedTempFile::new().expect("a file");
        let shell = Command::new("bash")
            .args(["-ec", &format!("exec 2>&1\n{script}")])
            .current_dir(folder)
            .env("PATH", format!("{}:{}", programs.display(), std::env::var("PATH").expect("a PATH")))
            .envs(PATIENT)
            .stdout(output.reopen().expect("the file"))
            .process_group(0)
            .spawn();
        Self { shell: shell.expect("bash runs"), folder, output }
    }

    /// Waits until the output contains `text`, and returns the output.
    fn wait_for(&mut self, text: &str) -> String {
        let read = || fs::read_to_string(&self.output).unwrap_or_default();
        let explain = || read() + &["node.log", "node-1.log"].map(|log| tail_of(&self.folder.join(log), 20)).concat();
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
fn the_readme_and_the_guide_lead_from_the_first_window_to_a_passed_drill() {
    let folder = tempfile::tempdir().expect("a folder");
    // The pages name their clusters and topics, so they need a broker of their own.
    let (folder, broker) = (folder.path(), Broker::start(&[]));
    let ports =
        ["7400", "7401", "7410", "7411", "7420", "7421", "7430", "7431", "7490"].map(|port| (port, Port::reserve()));
    let with_free_ports = |text: &str| {
        let replace = |word: &str| match ports.iter().find(|(port, _)| word.starts_with(port)) {
            Some((port, free)) => word.replacen(port, &free.number.to_string(), 1),
            None => word.to_owned(),
        };
        let text: String = text.split_inclusive([' ', ':']).map(replace).collect();
        text.replace("localhost:9092", broker.bootstrap())
    };
    let save = |name: &str, text: &str| fs::write(folder.join(name), with_free_ports(text)).expect("a file");
    let run = |script: &str| Terminal::run(folder, &with_free_ports(script));

    let [reading, window] = blocks(README, "json")[..] else { panic!("the README has one reading and its window") };
    let commands =
        blocks(README, "sh").into_iter().find(|block| block.contains("hotspare node")).expect("the commands");
    assert!(commands.contains(reading), "the commands send another reading than the README shows");
    let default_ports = "peers.listen = \"127.0.0.1:7400\"\nhttp.listen = \"127.0.0.1:7401\"";
    save("hotspare.toml", &format!("{}\n{default_ports}", blocks(README, "toml")[0]));
    // The README's node keeps running.
    let mut first = run(commands);
    first.wait_for(window);

    save("plant.toml", blocks(GUIDE, "toml")[0]);
    let same_name =
        run("hotspare topics check --config plant.toml --set cluster.name=trial || echo exit $?").wait_for("exit 3");
    assert!(same_name.contains("\"trial-changelog\" belongs to cluster"), "{same_name}");
    let missing = run("hotspare topics check --config plant.toml || echo exit $?").wait_for("exit 3");
    let repair = missing.lines().find_map(|line| line.split_once("Repair: ")).expect("a repair").1;
    run(&format!("{repair} --dry-run")).wait_for("would create changelog topic \"plant-changelog\"");

    if Command::new("promtool").arg("--version").output().is_err() {
        return skip("getting started", "Prometheus is missing");
    }
    save("prometheus.yml", blocks(GUIDE, "yaml")[0]);
    std::os::unix::fs::symlink(concat!(env!("CARGO_MANIFEST_DIR"), "/deploy"), folder.join("deploy")).expect("a link");
    let script = blocks(GUIDE, "sh").join("\n").replace("kafka:9092", "localhost:9092").replace("uplinks", "readings");
    let mut second = run(&format!("{script}\nhotspare topics check\necho end of the page"));
    let output = second.wait_for("end of the page");
    assert!(output.contains("0 lost, 0 duplicated, 0 wrong") && output.contains("counted: in ["), "{output}");
    let query = "count(count by (slot) (hotspare_failovers_total{job=\"hotspare\"} > 0))";
    run(&format!("while sleep 0.5; do promtool query instant http://127.0.0.1:7490 '{query}' || true; done"))
        .wait_for("=> 3 ");
}
