//! What a change means for the alarms.

use hotspare_types::sensors::device_table::ChangeSummary;
use hotspare_windows::devices::device_hash;
use hotspare_windows::settings::Settings;

use super::versions::{DEMAND, Plant, request};
use crate::{ChangeRequest, Edit, FileTable, Fleet};

const SETTINGS: &str = r#"input = { topic = "t", label = [{ name = "site", column = "site" }] }
    devices = { key = "serial", columns = { site = "", limit = -15.0, off = false } }
    alarm = [{ name = "warm", raise = "value > row.limit", only = 'metric == "celsius" && !row.off' }]"#;

fn fleet() -> Fleet {
    let names = ["007", "008", "009"];
    let mut hashes = Vec::from(names.map(device_hash));
    hashes.sort_unstable();
    Fleet { hashes, unlisted: names.map(str::to_owned).into() }
}

/// Applies the files in turn. Returns the summary of the last.
fn applied(files: &[&str], is_strict: bool) -> Result<ChangeSummary, String> {
    let plant = Plant::new();
    let mut node = plant.node("a");
    let mut summary = None;
    for file in files {
        let rules = Some(Settings::from_toml(SETTINGS).unwrap().table_use());
        let request = ChangeRequest { rules, fleet: Some(fleet()), is_strict, ..request() };
        let edit = Edit::File { bytes: file.as_bytes().to_vec(), remove: None };
        summary = node.change(&request, edit, &DEMAND).map_err(|error| error.to_string())?.summary;
    }
    Ok(summary.unwrap())
}

#[test]
fn a_sheet_that_reaches_no_device_or_no_condition_has_a_warning_with_and_without_a_cluster() {
    let settings = Settings::from_toml(SETTINGS).unwrap();
    for (file, warning) in [
        ("serial,limit\n007,-18\n", ""),
        ("serial,limit\n7,-18\n", "none of the file's 1 rows matches one of the 3 reporting devices"),
        ("serial,Limit (°C)\n007,-18\n", "fills none of the columns that raise and clear read: limit"),
        ("serial,limit\n", "none of the file's 0 rows"),
    ] {
        let summary = applied(&[file], false).unwrap();
        assert!(
            summary.warnings.concat().contains(warning) && summary.warnings.is_empty() == warning.is_empty(),
            "{summary:?}"
        );
        assert_eq!(applied(&[file], true).is_ok(), warning.is_empty(), "{file}");
        let offline = FileTable::read(file.into(), settings.devices().unwrap()).unwrap();
        assert_eq!(offline.summary(&settings.table_use(), &fleet()), summary);
    }
}

#[test]
fn the_notes_name_the_devices_that_a_change_misses_mutes_or_moves() {
    let first = "serial,limit,site\n007,-18,north\n008,-18,north\n";
    assert_eq!(applied(&[first], true).unwrap().empty_columns, ["off"]);
    let summary =
        applied(&[first, "serial,limit,site,off\n007,-18,south,\n008,-18,north,true\n9,-18,north,\n"], true).unwrap();
    assert_eq!(
        summary.notes(),
        [
            "rows that match no reporting device: \"9\"",
            "reporting devices without a row: \"009\"; they have the defaults",
            "devices that the change mutes: \"008\"",
            "devices that get another label: \"007\"; an open alarm keeps its route until it clears",
        ]
    );
}

#[test]
fn removal_is_not_advised_for_the_row_of_a_reporting_device() {
    let first = "serial,limit\n007,-18\n008,-18\nsold,-18\n";
    assert!(applied(&[first, "serial,limit\n007,-18\n008,-18\nnew,-18\n"], false).unwrap().advises_removal());
    let damaged = "serial,limit\n007,-18\n00B,-18\nsold,-18\n";
    for files in [&[first, damaged][..], &[first, damaged, damaged]] {
        let summary = applied(files, false).unwrap();
        assert!(!summary.advises_removal());
        assert_eq!(summary.notes()[2], "reporting devices that are not in the file: \"008\"; they keep their rows");
    }
    assert!(!ChangeSummary::default().advises_removal(), "the devices are unknown");
}
