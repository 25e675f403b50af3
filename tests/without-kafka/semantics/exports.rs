//! `hotspare try` on files that people export, within 1 GiB of memory.

use std::process::Command;

/// Returns the exit code, the results and the messages.
fn tried(settings: &str, file: &str, flags: &str) -> (Option<i32>, String, String) {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("c.toml"), format!("input.topic = 't'\n{settings}")).unwrap();
    std::fs::write(folder.path().join("sample"), file).unwrap();
    let script = format!("ulimit -v 1048576; exec \"$0\" try --config c.toml sample {flags}");
    let output =
        Command::new("sh").args(["-c", &script, env!("CARGO_BIN_EXE_hotspare")]).current_dir(&folder).output().unwrap();
    (output.status.code(), String::from_utf8(output.stdout).unwrap(), String::from_utf8(output.stderr).unwrap())
}

#[test]
fn rows_that_arrive_at_their_own_time_show_their_gaps_in_any_order() {
    let mut file = "device_id,ts,value\n".to_owned();
    for device in 0..4 {
        for step in (0..96).rev().filter(|step| device > 0 || !(30..42).contains(step)) {
            file += &format!("d{device},{},40\n", 1_704_067_200 + step * 900);
        }
    }
    let rule = "alarm = [{ name = 'offline', silent = '45m' }]";
    assert!(tried(rule, &file, "").2.contains("add --own-time"));
    let (_, out, _) = tried(rule, &file, "--own-time --alarms");
    let step_of = |line: &str| {
        (line.parse::<serde_json::Value>().unwrap()["alarm"]["time_ms"].as_i64().unwrap() / 1000 - 1_704_067_200) / 900
    };
    assert_eq!(Vec::from_iter(out.lines().map(step_of)), [32, 42]);
}

#[test]
fn an_export_that_is_sorted_by_metric_needs_its_own_time() {
    let settings = "input.value = [{ name = 'value', pointer = '/state', name_expression = 'body.entity' }]\n\
        alarm = [{ name = 'dry', raise = 'latest.valve == 1 && latest.flow < 0.5' }]";
    let file = |rows: [(&str, i64, i64); 4]| {
        let rows = rows.map(|(metric, hour, value)| format!("a,{metric},{value},{}\n", 1_704_067_200 + hour * 3600));
        format!("device_id,entity,state,ts\n{}", rows.concat())
    };
    let by_metric = file([("valve", 0, 1), ("valve", 2, 0), ("flow", 0, 9), ("flow", 1, 0)]);
    assert!(tried(settings, &by_metric, "").2.contains("add --own-time"));
    let (_, out, err) = tried(settings, &by_metric, "--own-time --alarms");
    assert!(out.contains("raised") && !err.contains("--own-time"), "{out}{err}");
    let by_time = file([("valve", 0, 1), ("flow", 0, 9), ("flow", 1, 0), ("valve", 2, 0)]);
    assert!(!tried(settings, &by_time, "").2.contains("--own-time"));
}

#[test]
fn a_date_with_a_month_name_is_the_last_choice_for_the_time_of_a_table() {
    for time in ["2022-03-02 10:00:00", "1646215200"] {
        let file = format!("Date,Taken,device,value\n02-Mar-22,{time},a,1\n");
        let (_, out, err) = tried("", &file, "--explain");
        assert!(out.contains("time 1646215200000 from"), "{out}{err}");
    }
    let (_, out, err) = tried("", "installed,device,value\n02-Mar-19,a,1\n02-Mar-19,a,2\n", "");
    assert!(err.contains("no column holds times"), "{out}{err}");
}

#[test]
fn the_zone_of_a_table_with_local_times_is_not_called_useless() {
    let file = "ts,device_id,value\n2024-03-14 10:15:00,a,1\n2024-03-14 11:15:00,a,2\n";
    let (_, _, err) = tried("input.time.zone = 'Europe/Berlin'", file, "");
    assert!(err.contains("counted: 2 of 2") && !err.contains("has no effect"), "{err}");
}

#[test]
fn a_trailing_separator_fits_the_columns_that_config_init_proposes() {
    let settings = "input.format = 'csv'\ninput.csv.columns = ['device_id', 'ts', 'value', '']";
    assert!(tried(settings, "device_id,ts,value,\na,1704067200,1,\n", "").2.contains("counted: 1 of 1"));
}

#[test]
fn a_record_of_10_mb_is_read_or_refused_by_a_limit() {
    let objects =
        format!(r#"{{"device_id":"a","ts":1704067200,"value":1,"x":[{}0]}}"#, r#"{"a":0},"#.repeat(1_250_000));
    let (code, _, err) = tried("", &objects, "--strict");
    assert!(code == Some(0) && err.contains("counted: 1 of 1"), "{err}");
    let wide = "\na,1704067200,1".repeat(20) + &",".repeat(10_000_000);
    assert!(tried("", &wide, "").2.contains("the limit is 16384"));
}
