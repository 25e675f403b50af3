//! `hotspare dead-letters` on the letters of a real node.

use std::process::Command;

use hotspare_harness::WITHIN;
use hotspare_harness::cluster::TestCluster;
use hotspare_harness::records::Rec;
use serde_json::{Value, json};

#[test]
fn dead_letters_are_summed_up_by_reason_and_device() {
    let mut cluster = TestCluster::start(1, 2, "input.records = \"\"");
    let reading =
        |device, second: i64, value: Value| json!({"device": device, "ts": 1_700_000_000 + second, "value": value});
    let mixed = json!([reading("a", 0, json!(1)), reading("b", 99, json!("warm"))]);
    // A letter lists only 100 readings.
    let long = json!(vec![reading("c", 0, json!("n/a")); 150]);
    let records = [
        Rec::new(0, "gateway", json!([reading("a", 99, json!(1))]).to_string()),
        Rec::new(0, "gateway", mixed.to_string()),
        Rec::new(1, "gateway", long.to_string()),
        Rec::new(1, "b", *b"\xff{"),
    ];
    cluster.broker.produce(&cluster.topic, &records);
    cluster.wait_consumed();
    cluster.broker.produce(&cluster.dead_letter_topic(), &[Rec::new(0, "not", "a letter")]);
    let run = |flags: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_hotspare"));
        command.args(["dead-letters", "--config"]).arg(&cluster.nodes[0].config).args(flags.split_whitespace());
        let output = command.output().expect("the command runs");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).expect("text")
    };
    for (flags, letters, readings) in [
        ("--since 1h", 3, 153),
        ("--reason late,bad_json", 2, 2),
        ("--device b", 2, 2),
        ("--device c --reason not_numeric", 1, 150),
        ("--until 1h", 0, 0),
        ("--since 2999-01-01", 0, 0),
    ] {
        let summary: Value = serde_json::from_str(&run(&format!("-o json -n 1 {flags}"))).expect("JSON");
        assert_eq!((&summary["letters"], &summary["readings"]), (&json!(letters), &json!(readings)), "{flags}");
        assert_eq!(summary["newest"].as_array().expect("letters").len(), usize::from(letters > 0));
    }
    let text = run("");
    for expected in [
        "did not write: 1",
        "Repair: raise window.grace",
        "Top devices: c (150), b (1)",
        "not_numeric, device b, metric value: \"warm\"",
        "and 147 more",
        "\\xff{",
    ] {
        assert!(text.contains(expected), "{expected}\n{text}");
    }
}

#[test]
fn the_status_and_the_letters_name_the_idle_close_that_would_have_kept_a_reading() {
    let mut cluster = TestCluster::start(1, 1, "window.idle_close = '1s'");
    let reading =
        |ms: i64| Rec::new(0, "a", json!({"device": "a", "ts": 1_700_000_000_000 + ms, "value": 1}).to_string());
    cluster.broker.produce(&cluster.topic, &[reading(9_000)]);
    cluster.wait_until("the window closes", WITHIN, |it| it.broker.read_committed(&it.output_topic()).pop());
    cluster.broker.produce(&cluster.topic, &[reading(9_100), reading(9_200)]);
    let text = cluster.wait_until("the status names the loss", WITHIN, |cluster| {
        let status = cluster.nodes[0].status()?;
        let finding = status["findings"].as_array()?.iter().find(|it| it["code"] == "idle_close_too_short")?;
        finding["text"].as_str().filter(|text| text.starts_with("2 readings")).map(str::to_owned)
    });
    cluster.wait_clean();
    let mut command = Command::new(env!("CARGO_BIN_EXE_hotspare"));
    let output = command.args(["dead-letters", "--config"]).arg(&cluster.nodes[0].config).output().expect("it runs");
    assert!(
        text.contains("window.idle_close = ") && String::from_utf8_lossy(&output.stdout).contains(&text),
        "{output:?}"
    );
}
