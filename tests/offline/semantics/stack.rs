//! The stack that expressions need. A unit test cannot bound it, because it is not optimised like a node.

use hotspare_windows::settings::Semantics;
use serde_json::json;

use super::tried;

fn config(expression: &str) -> String {
    format!("[input]\ntopic = 't'\n[[input.value]]\nname = 'value'\npointer = '/value'\nexpression = '{expression}'\n")
}

fn assert_result(expression: &str, expected: &str) {
    let time_ms = 1_704_067_200_000_i64;
    let reading = json!({"device_id": "a", "ts": time_ms, "value": 21.5}).to_string();
    let record = json!({"partition": 0, "offset": 0, "timestamp": time_ms, "key": "a", "value": reading});
    let printed = tried(&config(expression), &format!("{record}\n"));
    assert!(printed.contains(&format!("\"mean\":{expected},")), "{expression}\n{printed}");
}

/// Nodes compile and evaluate on threads with twice this stack.
#[test]
fn the_deepest_expressions_fit_a_small_stack() {
    let test = || {
        assert_result(&["double(value)"; 100].join(" + "), "2150");
        for (open, close) in [("(", ")"), ("double(", ")"), ("false?value:", ""), ("cel.bind(v,1,", ")")] {
            assert_result(&format!("{}value{}", open.repeat(30), "*1".repeat(95) + &close.repeat(30)), "21.5");
            let too_deep = config(&format!("{}value{}", open.repeat(40), close.repeat(40)));
            let error = format!("{:?}", Semantics::from_toml(&too_deep).err());
            assert!(error.contains("is too deep"), "{open}: {error}");
        }
    };
    std::thread::Builder::new().stack_size(1 << 20).spawn(test).unwrap().join().unwrap();
}
