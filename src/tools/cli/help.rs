//! Groups the commands in `hotspare --help`, and adds examples to the help of each command.

use std::fmt::Write as _;

use clap::Command;

const GROUPS: [(&str, &[&str]); 7] = [
    ("Set up", &["config", "try", "devices", "topics", "local", "node", "monitoring", "completions"]),
    ("Observe", &["status", "outputs", "windows", "alarms", "dead-letters", "history", "members"]),
    ("Test", &["demo", "generate", "drill", "verify"]),
    ("Move partitions", &["switchover", "failover", "drain", "undrain", "pause", "resume"]),
    ("Change the cluster", &["can-stop", "upgrade", "adopt-partitions", "remove", "replace", "join"]),
    ("Correct results", &["recompute", "reset-device", "forget-device", "reset-log-time"]),
    ("Back up and recover", &["state", "restart-input", "unsafe-recover"]),
];

/// Each line appears in the help of the command that it runs, and of that command's parent.
const EXAMPLES: &str = "\
hotspare config init --kafka localhost:9092 --topic readings --cluster plant
hotspare config init --sample sample.jsonl --topic readings
hotspare config show --config hotspare.toml
hotspare config check --config hotspare.toml
hotspare config diff --config hotspare.toml
hotspare config apply --config hotspare.toml --token-file admin.token
hotspare try --explain sample.jsonl
hotspare try --since 7d --alarms
hotspare devices apply devices.csv --dry-run --token-file oncall.token
hotspare devices apply devices.csv --remove 12 --token-file oncall.token
hotspare devices set freezer-7 maintenance=true --token-file oncall.token
hotspare devices show freezer-7
hotspare devices export --version 7
hotspare devices missing
hotspare devices unlisted -n 20
hotspare topics check --config hotspare.toml
hotspare topics create --config hotspare.toml --dry-run
hotspare topics repair plant-changelog --config hotspare.toml
hotspare local --config hotspare.toml
hotspare node --config hotspare.toml --set node.slot=node-1
hotspare monitoring /etc/hotspare/monitoring
hotspare completions bash
hotspare status -w
hotspare status --check --server http://node-1:7401,http://node-2:7401
hotspare outputs --config hotspare.toml --follow
hotspare outputs --device meter-17 --since 2h -n 10
hotspare outputs --server http://node-1:7401 --follow
hotspare windows meter-17 --metric energy
hotspare alarms --device freezer-7
hotspare alarms --label site=north
hotspare alarms --since 12h --alarm too-warm
hotspare alarms --send-test --config hotspare.toml
hotspare alarms --follow --config hotspare.toml -o json
hotspare dead-letters --config hotspare.toml --since 1h
hotspare dead-letters --device meter-17 --reason late -n 100 -o json
hotspare history -v
hotspare history --since 2026-03-01 --until 2026-04-01 --objective 99.95 --out march.html
hotspare history --kind outage --since 7d
hotspare members -o json
hotspare demo --kafka localhost:9092 --kills 20
hotspare generate --config hotspare.toml --devices 100 --rate 1000 --duration 1m
hotspare generate --config hotspare.toml --replay sample.jsonl
hotspare drill run kill freeze --repeat 3 --config hotspare.toml --token-file oncall.token
hotspare drill list
hotspare verify --config hotspare.toml
hotspare switchover 0 --to node-2 --dry-run
hotspare switchover --node node-1 --token-file oncall.token
hotspare failover 0 --reason stuck --token-file oncall.token
hotspare drain node-1 --reason reboot --token-file oncall.token
hotspare undrain node-1 --token-file oncall.token
hotspare pause --for 30m --reason maintenance --token-file oncall.token
hotspare resume --token-file oncall.token
hotspare can-stop node-1
hotspare upgrade status
hotspare upgrade finalize --token-file admin.token
hotspare adopt-partitions --config hotspare.toml --token-file admin.token
hotspare remove node-4 --reason retired --token-file admin.token
hotspare replace node-2 --reason disk-lost --token-file oncall.token
hotspare join --yes --server http://node-4:7401 --token-file admin.token
hotspare state export backup --config hotspare.toml
hotspare state inspect backup
hotspare state import backup --config new.toml
hotspare state import backups --config second.toml --dry-run --max-backup-age 25h --out rehearsal
hotspare state import backups --config second.toml --lost-at 2026-03-01T14:05:00Z
hotspare recompute --config corrected.toml --since 2026-03-01T06:00Z --until 2026-03-01T12:00Z --out corrected.jsonl
hotspare reset-device meter-7 --token-file admin.token
hotspare forget-device freezer-7 freezer-8 --reason scrapped --token-file admin.token
hotspare reset-log-time --token-file admin.token
hotspare restart-input --all --from start --token-file oncall.token
hotspare unsafe-recover --config hotspare.toml --lost node-2=2 --lost node-3=3 --reason disks-lost";

const FIRST_STEPS: &str =
    "  hotspare config init --kafka localhost:9092 --topic readings --cluster plant >hotspare.toml
  hotspare local &
  hotspare outputs --follow

`hotspare COMMAND --help` has examples for each command.";

pub(crate) fn with_groups_and_examples(root: Command) -> Command {
    let (header, literal) = (*root.get_styles().get_header(), *root.get_styles().get_literal());
    let mut template = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for (title, names) in GROUPS {
        writeln!(template, "\n{header}{title}:{header:#}").ok();
        for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            let first_sentence = about.split(". ").next().unwrap_or_default();
            writeln!(template, "  {literal}{:<18}{literal:#}{first_sentence}", command.get_name()).ok();
        }
    }
    write!(template, "\n{header}Options:{header:#}\n{{options}}\n\n{header}Examples:{header:#}\n{FIRST_STEPS}").ok();
    root.help_template(template).mut_subcommands(|command| with_examples(command, "hotspare "))
}

fn with_examples(mut command: Command, parents: &str) -> Command {
    let path = format!("{parents}{} ", command.get_name());
    let examples: Vec<_> = EXAMPLES.lines().filter(|line| format!("{line} ").starts_with(&path)).collect();
    if !examples.is_empty() {
        let header = *command.get_styles().get_header();
        let existing = command.get_after_help().map(|text| format!("{text}\n\n")).unwrap_or_default();
        command = command.after_help(format!("{existing}{header}Examples:{header:#}\n  {}", examples.join("\n  ")));
    }
    command.mut_subcommands(|command| with_examples(command, &path))
}
