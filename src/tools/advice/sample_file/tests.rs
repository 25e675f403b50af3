use hotspare_windows::settings::Settings;

use super::*;

/// The record values of `pump.csv` for these `[input]` settings.
fn values(mapping: &str, text: &str) -> Result<Vec<String>, String> {
    let settings = Settings::from_toml(&format!("[input]\ntopic = 't'\n{mapping}")).unwrap();
    let (input, mut values) = (toml::from_str(mapping).unwrap(), Vec::new());
    let file = SampleFile { path: Path::new("pump.csv"), content: io::Cursor::new(text), timestamp_ms: 0 };
    let read = file.read(Some(Target { input: &input, settings: &settings }), |entry| {
        let Entry::Record(_, _, record) = entry else { panic!("{entry:?}") };
        values.push(String::from_utf8(record.value.unwrap()).unwrap());
        Ok::<_, FileError>(())
    });
    read.map(|_| values).map_err(|error| error.to_string())
}

#[test]
fn a_table_gives_the_same_record_however_it_is_saved() {
    for text in [
        "time,value\n2024-03-15 14:00:00,1234.5\n",
        "2024-03-15T13:00:00Z,1234.5",
        "Time,Date,device,value\n14:00,2024-03-15,pump,1234.5\n",
        "1710507600000\t1234.5\n",
        "time,value\n15-Mar-24 02:00:00 PM,1234.5\n",
        "Date;Time;value\nMarch 15, 2024;14:00;1234,5\n",
        "pump,1710507600000,1234.5\n",
        "\"Time\",\"Flow\",\"Sensor\"\r\n\"3/15/2024 2:00 PM\",\"1,234.50\",\"pump\"\r\n",
        "sep=;\nExport;16.03.2024;\n;;\nDatum;Zeit;Wert\n15.03.2024;14:00;1.234,5\n;;\nSumme;;1.234,5\n",
    ] {
        let wanted = r#"{"device_id":"pump","ts":1710507600000,"value":1234.5}"#;
        assert_eq!(values("time.zone = 'Europe/Berlin'", text), Ok(vec![wanted.to_owned()]), "{text}");
    }
}

#[test]
fn negative_numbers_keep_their_sign() {
    for cell in ["-2,5", "−2,5", "(2,5)", "2,5-"] {
        assert_eq!(hotspare_device_table::spreadsheet::number(cell, ',').as_deref(), Some("-2.5"), "{cell}");
    }
}

#[test]
fn what_is_ambiguous_is_named() {
    for (text, wanted) in [
        ("time,value\r\n\r\n01/02/2024 10:00,1\r\n", "line 3: \"01/02/2024 10:00\" in column 1 is ambiguous"),
        ("1710507600;1.234", "\"1.234\" in column 2 is ambiguous"),
        ("1710507600,\"1,234\"", "\"1,234\" in column 2 is ambiguous"),
        ("time,temp,hum\n1710507600,1,2", "the value is ambiguous: it may be column \"temp\" or \"hum\""),
        ("2024-03-15,10:00,11:00,1", "the time of day is ambiguous: it may be column 2 or 3"),
        ("a,hall,1710507600,1", "the device is ambiguous: it may be column 1 or 2"),
        ("time,value\n1710507600,21,5", "line 2: the row has 3 cells"),
        ("time,value\n1.71051E+12,1", "with all their digits"),
    ] {
        let error = values("", text).unwrap_err();
        assert!(error.contains(wanted), "{error}");
    }
}

#[test]
fn columns_go_where_the_settings_expect_them() {
    let text = "Hum;Device;ts;Temp\n;007;1710507600;21,5\n";
    let json = "value = [{name = 'temp', pointer = '/data/t'}, {name = 'h', pointer = '/hum'}]";
    assert_eq!(values(json, text).unwrap(), [r#"{"data":{"t":21.5},"device_id":"007","hum":null,"ts":1710507600}"#]);
    let csv = "format = 'csv'\ncsv.columns = ['device', 'ts', 'temp', 'hum']\ndevice.pointer = '/device'\n\
        value = [{name = 'temp', pointer = '/temp'}]";
    assert_eq!(values(csv, text).unwrap(), ["007,1710507600,21.5,"]);
}

#[test]
fn a_repeated_local_hour_follows_the_order_of_the_rows() {
    let found = values("time.zone = 'Europe/Berlin'", "2024-10-27 02:30,1\n2024-10-27 02:00,2\n").unwrap();
    assert!(found[0].contains("1729989000000") && found[1].contains("1729990800000"), "{found:?}");
}

#[test]
fn one_column_does_not_feed_two_values() {
    let settings = "value = [{name = 'temp', pointer = '/temp'}, {name = 'hum', pointer = '/hum'}]";
    let error = values(settings, "ts,flow\n1710507600,20\n").unwrap_err();
    assert!(error.contains("no column is named \"temp\""), "{error}");
}

#[test]
fn numbers_among_text_are_converted() {
    let text = "ts;value\n1710507600;n/a\n1710507601;n/a\n1710507602;1.234\n1710507603;987,5\n";
    let found = values("", text).unwrap();
    assert!(found[2].ends_with(":1234}") && found[3].ends_with(":987.5}"), "{found:?}");
}

#[test]
fn a_serial_date_or_an_abbreviation_is_refused_with_the_expression_that_reads_it() {
    for (cell, wanted) in [
        ("44622.5005", r#"expression = 'math.round((double(body["time"]) - 25569.0) * 86400.0)'"#),
        ("2022-03-02 12:00:43 CET", r#"expression = 'body["time"].replace(" CET", "+01:00")"#),
        ("02-Mar-22 12:00:43 PM EST", r#"format = "%d-%b-%y %I:%M:%S %p%:z""#),
    ] {
        let error = values("", &format!("time,value\n{cell},1\n")).unwrap_err();
        assert!(error.contains("line 2: ") && error.contains(wanted), "{error}");
    }
}
