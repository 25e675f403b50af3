//! `hotspare config init`: what it proposes for samples whose meaning is known.

use hotspare_advice::infer::ProposeError;
use hotspare_windows::settings::Settings;

use super::{beside, cases};

fn propose(file: &[u8], topic: &str) -> Result<String, ProposeError> {
    let saved = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&saved, file).expect("written");
    saved.as_file().set_modified("2027-01-01T00:00Z".parse::<jiff::Timestamp>().expect("a time").into()).expect("set");
    let (sample, _) = super::Source::File(saved.path()).collect(&Default::default()).expect("a sample");
    hotspare_advice::proposal::propose(&sample, topic)
}

pub fn proposed(sample: &str) -> String {
    let text = propose(sample.as_bytes(), "iot").unwrap_or_else(|error| panic!("{error}\n{sample}"));
    Settings::from_toml(&text).expect("a configuration");
    text
}

/// The suggested tables, one on each line, without comments.
fn settings(text: &str) -> Vec<String> {
    let lines = text.lines().map(|line| line.split("  # ").next().unwrap_or(line).trim());
    let mut tables: Vec<String> = Vec::new();
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        match tables.last_mut() {
            Some(table) if !line.starts_with('[') => *table += &format!(" {line}"),
            _ => tables.push(line.to_owned()),
        }
    }
    // Every proposal has these limits.
    tables.retain(|table| table != "[input.limits] max_series = 100000 max_entries = 1000000");
    tables
}

fn case(name: &str) -> String {
    let (_, _, records) = cases::inputs().into_iter().find(|(found, ..)| found == name).expect("a case");
    records
}

#[test]
fn old_readings_in_a_new_file_get_the_setting_that_try_needs() {
    let file = "timestamp,value\n2015-08-31 18:22:00,90\n2015-08-31 18:32:00,80\n2015-08-31 18:42:00,84\n";
    assert!(super::tried(&proposed(file), file).contains("\"counted\":3,"));
}

#[test]
fn dates_with_a_month_name_get_their_format() {
    for (time, format) in [
        ("02-Mar-22 12:00:43 PM", "%d-%b-%y %I:%M:%S %p"),
        ("2 March 2022 12:00:43", "%d %B %Y %H:%M:%S"),
        ("Mar 2, 2022 12:00:43 PM", "%b %d, %Y %I:%M:%S %p"),
    ] {
        let json = format!("{{\"device\":\"a\",\"time\":\"{time}\",\"value\":1.5}}\n");
        for file in [json, format!("time,device,value\n\"{time}\",a,1.5\n")] {
            let text = proposed(&file);
            let wanted = format!("[input.time] pointer = \"/time\" format = \"{format}\" zone = \"UTC\"");
            assert!(settings(&text).contains(&wanted), "{text}");
            assert!(super::explained(&text, &file).contains("time 1646222443000 from"), "{text}");
        }
    }
}

#[test]
fn a_date_with_a_month_name_displaces_no_other_time() {
    for (file, pointer) in [
        ("Date,Timestamp UTC,device,temp\n02-Mar-22,2022-03-02 10:00:00,a,1\n", "/Timestamp UTC"),
        ("Date,Epoch,device,temp\n02-Mar-22,1646215200,a,1\n", "/Epoch"),
        (r#"{"device":"a","time":"02 Mar 2022 11:00","epoch":1646215200,"temp":1}"#, "/epoch"),
    ] {
        let text = proposed(file);
        assert!(text.contains(&format!("[input.time]\npointer = \"{pointer}\"")), "{text}");
        assert!(super::explained(&text, file).contains("time 1646215200000 from"), "{text}");
    }
}

#[test]
fn a_date_with_a_month_name_that_changes_for_no_device_is_not_the_time() {
    let line = |(device, day): (&str, u8)| {
        format!("{{\"device\":\"{device}\",\"build_date\":\"Mar {day} 2021 12:00:43\",\"temp\":1}}\n")
    };
    let builds = [("a", 12), ("b", 13), ("a", 12), ("b", 13)].map(line).concat();
    let large_fleet = [("a", 12), ("b", 13)].map(|device| record(0, 1_719_828_000_000, "", &line(device))).concat();
    let without_timestamps = [("a", 12), ("b", 13)].map(line).concat().replace("build_date", "build");
    for file in
        [builds.as_str(), &large_fleet, &without_timestamps, "installed,device,temp\n02-Mar-19,a,1\n02-Mar-19,a,2\n"]
    {
        let text = proposed(file);
        assert!(text.contains("[input.time]\nfrom = \"record\""), "{text}");
    }
    let text = proposed(&[("a", 12), ("a", 13)].map(line).concat());
    assert!(text.contains("[input.time]\npointer = \"/build_date\""), "{text}");
}

#[test]
fn the_expression_that_is_advised_for_a_serial_date_or_an_abbreviation_reads_it() {
    for (time, others) in [
        ("44622.5005", "unit = 's'\nlocal = true\nzone = 'Europe/Berlin'"),
        ("\"2022-03-02 12:00:43 CET\"", ""),
        ("\"2022-03-02 13:00:43 CEST\"", ""),
    ] {
        let file = format!("{{\"device\":\"a\",\"ts\":{time},\"value\":1.5}}\n");
        let text = proposed(&file);
        let line = text.lines().find(|line| line.starts_with("from = \"record\"  # UNSURE: ")).expect(&text);
        let expression = line.split("expression = '").nth(1).and_then(|rest| rest.split('\'').next()).expect(line);
        let config = text.replace(line, &format!("expression = '{expression}'\n{others}"));
        assert!(super::explained(&config, &file).contains("time 1646218843000 from"), "{config}");
        assert!(!text.contains("name = \"ts\""), "{text}");
    }
}

#[test]
fn every_sample_gives_a_configuration_or_an_error_that_says_why_not() {
    let mut proposals = 0;
    for (name, _, records) in cases::inputs() {
        match propose(records.as_bytes(), "iot") {
            Ok(text) => {
                Settings::from_toml(&text).unwrap_or_else(|errors| panic!("{name}: {errors:?}\n{text}"));
                assert!(text.contains("\n# Tried on them: "), "{text}");
                proposals += 1;
            }
            // Only two cases may fail, because most of their records are damaged.
            Err(error) => {
                assert!(
                    [
                        "20-not-finite",
                        "43-unreadable-records",
                        "64-several-documents-in-one-record",
                        "65-json-in-base64"
                    ]
                    .contains(&name.as_str()),
                    "{name}: {error}"
                )
            }
        }
    }
    assert!(proposals >= 45, "{proposals}");
}

#[test]
fn real_telemetry_is_recognised_and_counts_whole() {
    let text = std::fs::read_to_string(beside("data/iot-telemetry/raw_data_large.json")).expect("a text");
    let text = proposed(&text);
    assert!(text.contains("# Tried on them: counted 49975 of 49975 readings"), "{text}");
    assert!(text.contains("pointer = \"/device_id\"  # in 9995 of 9995 bodies; 3 different"), "{text}");
    let value = |name: &str| format!("[[input.value]] name = \"{name}\" pointer = \"/data/{name}\"");
    let mut wanted = vec![
        "[input] topic = \"iot\" format = \"json\"".to_owned(),
        "[input.device] pointer = \"/device_id\"".to_owned(),
        "[input.time] pointer = \"/ts\" unit = \"s\"".to_owned(),
    ];
    wanted.extend(["co", "humidity", "lpg", "smoke", "temp"].map(value));
    assert_eq!(settings(&text), wanted);
}

#[test]
fn local_times_need_a_zone_and_sentinels_are_suspected() {
    let csv = std::fs::read_to_string(beside("data/nab/speed_6005.csv")).expect("a text");
    let lines: Vec<_> = csv.lines().skip(1).filter_map(|line| line.split_once(',')).collect();
    let payload = |(index, (time, value)): (usize, &(&str, &str))| {
        let value = if index % 100 == 7 { "-9999" } else { value };
        format!("{{\"station\":\"6005\",\"datetime\":\"{time}\",\"speed\":{value},\"quality\":\"{}\"}}\n", index % 3)
    };
    let text = proposed(&lines.iter().enumerate().map(payload).collect::<String>());
    let wanted = [
        "[input] topic = \"iot\" format = \"json\"",
        "[input.device] pointer = \"/station\"",
        "[input.time] pointer = \"/datetime\" zone = \"UTC\"",
        "[[input.value]] name = \"speed\" pointer = \"/speed\" missing = [-9999.0]",
        "[input.limits] max_series = 100000 max_entries = 1000000 max_past = \"off\"",
    ];
    assert_eq!(settings(&text), wanted);
    assert!(text.contains("UNSURE: an outlier (25 of 2500)"), "{text}");
    assert!(text.contains("counted 2475, missing 25 of 2500 readings"), "{text}");
}

#[test]
fn nested_texts_arrays_keys_and_lines_are_recognised() {
    for (name, wanted) in [
        (
            "40-json-in-a-string",
            &[
                "[input] topic = \"iot\" format = \"json\" decode = \"/payload\"",
                "[input.device] pointer = \"/clientid\"",
            ][..],
        ),
        (
            "41-array-of-readings",
            &[
                "[input] topic = \"iot\" format = \"json\" records = \"/metrics\"",
                "[input.device] pointer = \"/tags/device\"",
                "[input.time] pointer = \"/timestamp\" unit = \"s\"",
                "[[input.value]] name = \"temp\" pointer = \"/fields/temp\" missing_text = [\"bad\"]",
            ],
        ),
        (
            "36-device-from-the-key",
            &["[input.device] from = \"key\" segment = 1", "[input.time] pointer = \"/ts\" unit = \"ms\""],
        ),
        ("44-senml", &["[input] topic = \"iot\" format = \"senml\""]),
        (
            "45-influx-lines",
            &[
                "[input] topic = \"iot\" format = \"influx\"",
                "[input.device] pointer = \"/tags/device_id\"",
                "[input.time] pointer = \"/timestamp\" unit = \"ns\"",
            ],
        ),
        ("15-iso-times", &["[input.time] pointer = \"/ts\" zone = \"UTC\""]),
    ] {
        let text = proposed(&case(name));
        let found = settings(&text);
        for table in wanted {
            assert!(found.iter().any(|found| found == table), "{name}: {table}\n{text}");
        }
    }
}

#[test]
fn what_is_of_the_whole_document_and_in_headers_is_found() {
    let document = "{\"gateway\":\"g1\",\"time\":1704067200,\"list\":[{\"t\":1.5},{\"t\":2}]}\n".repeat(3);
    let found = settings(&proposed(&document));
    assert!(found.contains(&"[input.device] from = \"document\" pointer = \"/gateway\"".to_owned()), "{found:?}");
    assert!(
        found.contains(&"[input.time] from = \"document\" pointer = \"/time\" unit = \"s\"".to_owned()),
        "{found:?}"
    );
    let record = "{\"partition\":0,\"offset\":0,\"timestamp\":1704067200000,\"headers\":[[\"Device-Id\",\"a\"]],\"value\":\"{\\\"x\\\":1}\"}\n";
    let found = settings(&proposed(record));
    assert!(found.contains(&"[input.device] from = \"header:Device-Id\"".to_owned()), "{found:?}");
    assert!(found.contains(&"[input.time] from = \"record\"".to_owned()), "{found:?}");
    let packs = "[{\"n\":\"urn:dev:1:temp\",\"v\":1},{\"n\":\"urn:dev:2:temp\",\"v\":2}]\n".repeat(2);
    let found = settings(&proposed(&packs));
    assert!(found.contains(&"[input.senml] split = \":\"".to_owned()), "{found:?}");
}

#[test]
fn what_is_no_sample_is_refused_with_the_numbers() {
    assert_eq!(propose(b"\n\n", "t"), Err(ProposeError::Empty));
    let prose = propose(b"the pump is on\nthe pump is off\n", "t").expect_err("no format");
    assert_eq!(prose, ProposeError::UnknownFormat { records: 2, json: 0, influx: 0 });
}

/// A record as `kcat -J` prints it.
fn record(offset: usize, timestamp_ms: i64, key: &str, payload: &str) -> String {
    let (key, payload) = (serde_json::Value::from(key), serde_json::Value::from(payload));
    format!(
        "{{\"topic\":\"t\",\"partition\":0,\"offset\":{offset},\"tstype\":\"create\",\"ts\":{timestamp_ms},\"broker\":1,\"key\":{key},\"payload\":{payload}}}\n"
    )
}

/// Six records, one each 10 minutes from 2024-07-01T10:00Z on. `{n}` in the payload is a number from 0 to 5, `{s}` the time in seconds, `{iso}`
/// the same as text in UTC, `{local}` as the clocks of Berlin show it.
fn records(key: &str, payload: &str) -> String {
    let of = |n: usize| {
        let minute = n * 10;
        let seconds = 1_719_828_000 + 60 * minute;
        let payload = payload
            .replace("{n}", &n.to_string())
            .replace("{s}", &seconds.to_string())
            .replace("{iso}", &format!("2024-07-01T10:{minute:02}:00.5Z"))
            .replace("{local}", &format!("2024-07-01T12:{minute:02}:00"));
        record(n, i64::try_from(seconds).expect("a time") * 1000 + 700, key, &payload)
    };
    (0..6).map(of).collect()
}

/// The suggested device, time and filter tables, and the value pointers.
fn mapping(text: &str) -> Vec<String> {
    let short = |table: String| match table.split_once(" pointer = ") {
        Some((start, pointer)) if start.starts_with("[[input.value]]") => pointer.to_owned(),
        _ => table,
    };
    settings(text).into_iter().skip(1).map(short).collect()
}

/// Name, key, payload, and the mapping that fits.
const ENVELOPES: [(&str, &str, &str, &[&str]); 9] = [
    (
        "ChirpStack",
        "application/7/device/0a0b/event/up",
        r#"{"time":"{iso}","deviceInfo":{"applicationId":"7","deviceName":"pond","devEui":"0a0b"},"dr":5,"fCnt":{n},"fPort":2,
           "object":{"level":1.{n},"counter":{n}},"rxInfo":[{"gatewayId":"g1","rssi":-5{n},"snr":7.5,"location":{"latitude":1.5}}],
           "txInfo":{"frequency":868100000}}"#,
        &[
            "[input.device] pointer = \"/deviceInfo/deviceName\"",
            "[input.time] pointer = \"/time\"",
            "\"/object/counter\"",
            "\"/object/level\"",
        ],
    ),
    (
        "The Things Stack",
        "",
        r#"{"end_device_ids":{"device_id":"well","dev_eui":"0A"},"received_at":"{iso}","uplink_message":{"f_port":1,"f_cnt":{n},
           "decoded_payload":{"ph":7.{n}},"rx_metadata":[{"rssi":-70,"snr":{n}}],"settings":{"frequency":"868300000","time":"{iso}"},
           "consumed_airtime":"0.05s","last_battery_percentage":{"f_cnt":3,"value":50.5}}}"#,
        &[
            "[input.device] pointer = \"/end_device_ids/device_id\"",
            "[input.time] pointer = \"/received_at\"",
            "\"/uplink_message/decoded_payload/ph\"",
        ],
    ),
    (
        "Kafka Connect",
        "",
        r#"{"schema":{"type":"struct","fields":[{"type":"string","field":"oven"},{"type":"int64","version":1,"field":"at"}]},
           "payload":{"device":"o1","read_at":{s},"celsius":20{n}}}"#,
        &[
            "[input.device] pointer = \"/payload/device\"",
            "[input.time] pointer = \"/payload/read_at\" unit = \"s\"",
            "\"/payload/celsius\"",
        ],
    ),
    (
        "EMQX",
        "",
        r#"{"clientid":"pump","topic":"a/b","qos":1,"timestamp":{s}000,"publish_received_at":{s}001,"node":"emqx@10.0.0.1",
           "payload":"{\"flow\":{n}.5}"}"#,
        &[
            "[input.device] pointer = \"/clientid\"",
            "[input.time] pointer = \"/timestamp\" unit = \"ms\"",
            "\"/payload/flow\"",
        ],
    ),
    (
        "Home Assistant",
        "",
        r#"{"entity_id":"sensor.hall","state":"2{n}.5","attributes":{"voltage":3,"friendly_name":"Hall"},"last_updated":"{iso}"}"#,
        &["[input.device] pointer = \"/entity_id\"", "[input.time] pointer = \"/last_updated\"", "\"/state\""],
    ),
    (
        "Tasmota",
        "tele/plug7/SENSOR",
        r#"{"Time":"{local}","ENERGY":{"TotalStartTime":"2023-01-01T00:00:00","Power":1{n}},"Wifi":{"RSSI":70,"Channel":6}}"#,
        &[
            "[input.device] from = \"key\" segment = 1",
            "[input.time] pointer = \"/Time\" zone = \"Europe/Berlin\"",
            "\"/ENERGY/Power\"",
        ],
    ),
    (
        "Zigbee2MQTT",
        "zigbee2mqtt/hall",
        r#"{"battery":9{n},"linkquality":1{n}0,"temperature":21.{n},"update":{"installed_version":4{n}}}"#,
        &[
            "[input.device] from = \"key\" segment = 1",
            "[input.time] from = \"record\"",
            "\"/battery\"",
            "\"/temperature\"",
        ],
    ),
    (
        "AWS IoT",
        "$aws/things/lamp/shadow/update/documents",
        r#"{"previous":{"state":{"reported":{"lux":9}},"version":{n}},"current":{"state":{"desired":{"lux":5},"reported":{"lux":{n}}},
           "metadata":{"reported":{"lux":{"timestamp":{s}}}},"version":1{n}},"timestamp":{s}}"#,
        &[
            "[input.device] from = \"key\" segment = 2",
            "[input.time] pointer = \"/timestamp\" unit = \"s\"",
            "\"/current/state/reported/lux\"",
        ],
    ),
    (
        "OPC UA PubSub",
        "",
        r#"{"MessageId":"{n}","PublisherId":"p","Messages":[{"DataSetWriterId":7,"SequenceNumber":{n},"MetaDataVersion":{"MajorVersion":1},
           "Timestamp":"{iso}","Payload":{"Speed":{"Value":1{n},"SourceTimestamp":"{iso}"}}}]}"#,
        &[
            "[input.device] pointer = \"/DataSetWriterId\"",
            "[input.time] pointer = \"/Timestamp\"",
            "\"/Payload/Speed/Value\"",
        ],
    ),
];

#[test]
fn of_the_envelopes_of_the_field_only_measurements_are_proposed() {
    for (what, key, payload, wanted) in ENVELOPES {
        let text = proposed(&records(key, &payload.replace('\n', " ")));
        assert_eq!(mapping(&text), wanted, "{what}\n{text}");
        assert!(text.contains("# Tried on them: counted "), "{what}\n{text}");
    }
}

#[test]
fn names_in_the_data_become_metrics_and_a_filter_on_quality_is_only_suggested() {
    let payload = r#"{"site":"x","values":[{"sensor_id":"a","name":"temp","v":2{n},"quality":"good","t":{s}},
        {"sensor_id":"a","name":"hum","v":6{n},"quality":"good","t":{s}},{"sensor_id":"a","name":"hum","v":0,"quality":"bad","t":{s}}]}"#;
    let text = proposed(&records("", &payload.replace('\n', " ")));
    let wanted = [
        "[input] topic = \"iot\" format = \"json\" records = \"/values\"",
        "[input.device] pointer = \"/sensor_id\"",
        "[input.time] pointer = \"/t\" unit = \"s\"",
        "[[input.value]] name = \"v\" name_pointer = \"/name\" pointer = \"/v\"",
        "[[input.label]] name = \"site\" pointer = \"/site\" from = \"document\"",
    ];
    assert_eq!(settings(&text), wanted, "{text}");
    assert!(text.contains("counted 18 of 18 readings"), "{text}");
    assert!(text.contains("# [[input.keep]]\n# pointer = \"/quality\"\n# equals = [\"good\"]"), "{text}");
}

#[test]
fn devices_with_values_of_their_own_need_no_list() {
    let one = records("", r#"{"device_id":"a","ts":{s},"data":{"temp":{n},"hum":4{n}}}"#);
    let other = records("", r#"{"device_id":"b","ts":{s},"data":{"flow":{n},"volume":9{n}}}"#);
    let text = proposed(&(one.clone() + &other));
    assert_eq!(
        settings(&text).last().expect("a table"),
        "[[input.value]] pointer = \"/data\" members = true",
        "{text}"
    );
    // All payloads have the same fields, so they are listed explicitly. Fields of later firmware are then ignored.
    assert_eq!(settings(&proposed(&one)).len(), 5);
}

#[test]
fn a_device_is_named_by_as_many_fields_as_tell_it_apart() {
    let radio = records("", r#"{"time":"{local}","model":"Tower","id":5,"rssi":-1.5,"temperature_C":{n}}"#);
    let found = settings(&proposed(&radio));
    assert!(found.contains(&"[input.device] pointers = [\"/model\", \"/id\"]".to_owned()), "{found:?}");
    let core = |core: usize| {
        format!(
            r#"{{"fields":{{"idle":{core}{{n}}}},"name":"cpu","tags":{{"cpu":"cpu{core}","host":"h"}},"timestamp":{{s}}}}"#
        )
    };
    let found = settings(&proposed(&(records("", &core(1)) + &records("", &core(2)))));
    assert!(found.contains(&"[input.device] pointers = [\"/tags/host\", \"/tags/cpu\"]".to_owned()), "{found:?}");
}

#[test]
fn the_zone_is_found_by_the_times_of_the_records() {
    let text = proposed(&records("k", r#"{"time":"{local}","value":{n}}"#));
    assert!(text.contains("zone = \"Europe/Berlin\"  # UNSURE: "), "{text}");
    assert!(text.contains("+02:00"), "{text}");
    let text = proposed(&records("k", r#"{"time":"{iso}","value":{n}}"#).replace(".5Z", ""));
    assert!(text.contains("zone = \"UTC\""), "{text}");
}

#[test]
fn keys_are_decoded_as_they_were_written() {
    let found = settings(&proposed(&records("\"pump-3\"", r#"{"bar":{n}}"#)));
    assert!(found.contains(&"[input.device] from = \"key\" encoding = \"json\"".to_owned()), "{found:?}");
    let amqp = records("", r#"{"bar":{n}}"#).replace("\"key\":\"\"", "\"key_base64\":\"oQJwMw==\"");
    let found = settings(&proposed(&amqp));
    assert!(found.contains(&"[input.device] from = \"key\" encoding = \"amqp\"".to_owned()), "{found:?}");
    // kcat prints the bytes of Azure's header as they are.
    let header = b"{\"partition\":0,\"offset\":0,\"ts\":1719828000000,\"headers\":[\"iothub-connection-device-id\",\"\xa1\\u0002p3\"],\"payload\":\"{\\\"bar\\\":1}\"}\n";
    let found = settings(&propose(header, "iot").expect("a proposal"));
    let wanted = "[input.device] from = \"header:iothub-connection-device-id\" encoding = \"amqp\"";
    assert!(found.iter().any(|found| found == wanted), "{found:?}");
}

#[test]
fn several_documents_and_base64_are_recognised() {
    let found = settings(&proposed(&records("k", "{\"ts\":{s},\"value\":1}\n{\"ts\":{s},\"value\":2}")));
    assert_eq!(found[0], "[input] topic = \"iot\" format = \"json\" documents = \"many\"");
    // {"temp":5}
    let found = settings(&proposed(&records("k", r#"{"client_id":"g","qos":1,"payload":"eyJ0ZW1wIjo1fQ=="}"#)));
    assert_eq!(found[0], "[input] topic = \"iot\" format = \"json\" decode = \"/payload\" decode_base64 = true");
    assert_eq!(found[3], "[[input.value]] name = \"temp\" pointer = \"/payload/temp\"");
}
