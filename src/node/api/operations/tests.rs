use clap::Parser as _;
use serde_json::json;

use super::TokenRole::{Admin, Operate};
use super::*;

#[derive(clap::Parser)]
struct Cli {
    #[command(subcommand)]
    command: Command<NoFlags>,
}

#[derive(clap::Args)]
struct NoFlags;

/// Asserts that a client sends exactly this body, and that the server accepts the body with this role.
fn assert_wire_format((path, body): (&str, Value), name: &str, role: TokenRole, mut expected: Value) {
    expected["reason"] = json!("why");
    assert_eq!((path, &body), (format!("/v1/{name}").as_str(), &expected));
    let served = ROUTES.iter().find(|route| route.path == path).unwrap();
    let kind = served.resolve(&serde_json::from_value(body).unwrap(), &View::default()).unwrap();
    // The leader looks up the role of a forwarded operation by the name of its kind.
    assert_eq!(route(kind.name()).map(|route| (route.path, route.role)), Some((path, role)));
}

#[test]
fn every_flag_is_sent_as_in_version_0_1_and_accepted() {
    for (line, role, body) in [
        ("switchover 0 1 --to b --allow-cold", Operate, json!({"partitions": [0, 1], "to": "b", "allow_cold": true})),
        ("switchover --node a", Operate, json!({"node": "a"})),
        ("switchover --all", Operate, json!({"all": true})),
        ("failover 0 --to b --allow-cold", Operate, json!({"partitions": [0], "to": "b", "allow_cold": true})),
        ("failover --node a --allow-nofailover", Operate, json!({"node": "a", "allow_nofailover": true})),
        ("failover --all", Operate, json!({"all": true})),
        ("drain a", Operate, json!({"slot": "a"})),
        ("drain a --evacuate", Operate, json!({"slot": "a", "evacuate": true})),
        ("undrain a", Operate, json!({"slot": "a"})),
        ("pause --for 1h", Operate, json!({"for": "1h"})),
        ("pause --for 1h --partition 0", Operate, json!({"for": "1h", "partition": 0})),
        ("resume", Operate, json!({})),
        ("resume --partition 0", Operate, json!({"partition": 0})),
        ("reset-log-time", Admin, json!({})),
        ("forget-device meter-7", Admin, json!({"device": "meter-7"})),
        ("reset-device meter-7", Admin, json!({"device": "meter-7"})),
        ("restart-input 0 --from end", Operate, json!({"partitions": [0], "from": "end"})),
        ("restart-input --all --from start", Operate, json!({"all": true, "from": "start"})),
        ("restart-input --node a --from start", Operate, json!({"node": "a", "from": "start"})),
        ("replace a", Operate, json!({"slot": "a"})),
        ("remove a", Admin, json!({"slot": "a"})),
    ] {
        let words: Vec<_> = ["hotspare"].into_iter().chain(line.split(' ')).collect();
        assert_wire_format(Cli::try_parse_from(&words).unwrap().command.encode("why", false), words[1], role, body);
    }
}

#[test]
fn the_other_requests_are_sent_as_in_version_0_1_and_accepted() {
    fn check<R: Request>(name: &str, role: TokenRole, body: Value) {
        assert_wire_format((R::PATH, R::deserialize(&body).unwrap().body("why", false)), name, role, body);
    }
    check::<Finalize>("upgrade/finalize", Admin, json!({"level": 5}));
    check::<Configure>("configure", Admin, json!({"settings": {"input": {"topic": "t"}}, "before": "00ff"}));
    check::<AdoptPartitions>("adopt-partitions", Admin, json!({"count": 8}));
    check::<StartDrill>("drill", Operate, json!({"scenarios": ["kill"], "for": "1m"}));
    check::<FinishDrill>(
        "drill/finish",
        Operate,
        json!({"drill": "op-8", "verdicts": {"kill": "pass"}, "detail": "ok"}),
    );
}

#[test]
fn a_list_of_devices_to_forget_needs_the_format_level_and_has_a_limit() {
    let forgotten = |body: Value, format_level| {
        let request = ForgetDevice::deserialize(body).unwrap();
        request.resolve(&View { format_level, ..View::default() }).map(|kind| kind.forgotten_devices())
    };
    assert_eq!(forgotten(json!({"devices": ["b", "a", "b"]}), 10).unwrap(), ["a", "b"]);
    assert_eq!(forgotten(json!({"device": "a", "devices": ["a"]}), 9).unwrap(), ["a"]);
    assert!(forgotten(json!({"device": "a", "devices": ["b"]}), 9).unwrap_err().contains("upgrade finalize"));
    assert!(forgotten(json!({"devices": []}), 10).is_err());
    let many = |count| json!({"devices": Vec::from_iter((0..count).map(|number| format!("d{number}")))});
    assert_eq!(forgotten(many(1000), 10).unwrap().len(), 1000);
    assert!(forgotten(many(1001), 10).unwrap_err().contains("1000 at a time"));
}

#[test]
fn preflight_parameters_get_the_types_of_their_fields() {
    for (name, query, fields) in [
        ("switchover", "partition=1&to=2&allow_cold=", json!({"partitions": [1], "to": "2", "allow_cold": true})),
        ("drain", "slot=7&evacuate=0", json!({"slot": "7", "evacuate": false})),
        ("pause", "partition=1&for=1h", json!({"partition": 1, "for": "1h"})),
        ("restart-input", "node=a&from=end", json!({"node": "a", "from": "end"})),
        ("adopt-partitions", "count=8", json!({"count": 8})),
    ] {
        let pairs: Vec<_> = form_urlencoded::parse(query.as_bytes()).into_owned().collect();
        let body = route(name).unwrap().preflight_body(&pairs).unwrap();
        assert_eq!((json!(body.fields), body.dry_run), (fields, true));
        assert_eq!(route(name).unwrap().resolve(&body, &View::default()).unwrap().name(), name);
    }
}
