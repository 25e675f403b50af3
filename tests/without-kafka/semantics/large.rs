//! Inputs at the limits of the memory and of the stack.

use std::io::Write as _;
use std::process::Command;

/// The memory limit. The input file is 50 % larger.
const MEMORY_KIB: u32 = 128 * 1024;

#[test]
fn a_file_of_rejected_records_may_be_larger_than_the_memory() {
    let folder = tempfile::tempdir().expect("a folder");
    let (config, records) = (folder.path().join("config.toml"), folder.path().join("payloads"));
    std::fs::write(&config, "[input]\ntopic = \"t\"\n").expect("written");
    let mut file = std::fs::File::create(&records).expect("a file");
    let line = format!("{}\n", "x".repeat(99_999));
    for _ in 0..2000 {
        file.write_all(line.as_bytes()).expect("written");
    }
    let tried = Command::new("sh")
        .args(["-c", "ulimit -v $1 && shift && exec \"$@\"", "sh", &MEMORY_KIB.to_string()])
        .args([env!("CARGO_BIN_EXE_hotspare"), "try", "--config"])
        .args([&config, &records])
        .output()
        .expect("sh");
    let (out, err) = (String::from_utf8_lossy(&tried.stdout), String::from_utf8_lossy(&tried.stderr));
    assert!(tried.status.success(), "{err}");
    assert_eq!(out.lines().filter(|line| line.starts_with("{\"dead_letter\":")).count(), 2000);
}

/// Nodes compile and evaluate on threads with twice this stack. This is no unit test, because those are not optimised.
#[test]
fn the_deepest_expressions_fit_a_small_stack() {
    let config = |expression: &str| {
        format!("[input]\ntopic = 't'\n[[input.value]]\nname = 'v'\npointer = '/value'\nexpression = '{expression}'\n")
    };
    let assert_gives = move |expression: &str, wanted: &str| {
        let printed = super::tried(&config(expression), r#"{"device_id":"a","ts":1700000000000,"value":21.5}"#);
        assert!(printed.contains(&format!(r#""count":1,"sum":{wanted},"#)), "{expression}: {printed}");
    };
    let test = move || {
        assert_gives(&["double(value)"; 100].join(" + "), "2150");
        assert_gives(&format!("double(string(value){})", ".trim()".repeat(120)), "21.5");
        for (open, close) in [("(", ")"), ("double(", ")"), ("false?value:", ""), ("cel.bind(v,1,", ")")] {
            assert_gives(&format!("{}value{}", open.repeat(30), "*1".repeat(95) + &close.repeat(30)), "21.5");
            let too_deep = config(&format!("{}value{}", open.repeat(40), close.repeat(40)));
            let errors = hotspare_config::parse_settings(&too_deep).expect_err("too deep");
            assert!(errors[0].message.contains("is too deep"), "{errors:?}");
        }
    };
    std::thread::Builder::new().stack_size(1 << 20).spawn(test).unwrap().join().unwrap();
}
