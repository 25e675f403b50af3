//! Files as people save them, and what they change.

use hotspare_types::sensors::device_table::ChangeResult;
use hotspare_windows::settings::Settings;
use proptest::prelude::*;

use super::schema;
use crate::change::Draft;
use crate::file::TableFile;
use crate::{FileTable, to_csv};

const PLAIN: &str = "serial,limit,off,site\n007,-18.5,true,Köln\nb,,false,\"Hall 1, left\"\n";

fn exported(file: impl Into<Vec<u8>>) -> Result<String, String> {
    Ok(to_csv(&FileTable::read(file.into(), &schema())?.table, &schema()))
}

fn applied(base: &str, file: &[u8], remove: Option<u64>) -> Result<ChangeResult, String> {
    let schema = schema();
    let base = FileTable::read(base.into(), &schema)?.table;
    let mut draft = Draft::new(&base, base.rows().count() as u64);
    draft.apply_file(&TableFile::open(file.to_vec(), &schema)?, &schema, remove, None)?;
    Ok(draft.result)
}

/// As Excel saves it in western Europe.
fn windows_1252(text: &str) -> Vec<u8> {
    text.chars().map(|char| u8::try_from(char).unwrap()).collect()
}

#[test]
fn the_dialects_of_spreadsheets_give_the_same_table() {
    let german = "Site;SERIAL;Note;Limit;Off\r\nKöln;007;new;-18,5;WAHR\r\nHall 1, left; b ;;;FALSCH\r\n";
    let texts = [
        PLAIN.to_owned(),
        PLAIN.trim_end().to_owned(),
        PLAIN.replace('\n', ",\n"),
        PLAIN.replace('\n', "\r"),
        PLAIN.replace('\n', "\n\n,,,\n"),
        PLAIN.replace("-18.5", "\"-18,5\""),
        format!("\u{feff}Freezers by,serial\n\n{PLAIN}"),
        format!("sep=;\n{german}"),
        german.replace(';', "\t"),
    ];
    for text in texts {
        let utf16 = [0xFEFF].into_iter().chain(text.encode_utf16()).flat_map(u16::to_le_bytes);
        assert_eq!(exported(utf16.collect::<Vec<_>>()).as_deref(), Ok(PLAIN), "{text}");
        assert_eq!(exported(&*text).as_deref(), Ok(PLAIN), "{text}");
    }
}

#[test]
fn one_fault_refuses_the_file_and_names_its_line() {
    let long = format!("c,,,{}", "x".repeat(256));
    let tall = format!("c,,,\"{}\"", "x\n".repeat(1 << 20));
    for (row, cause) in [
        ("007,,,", "duplicate of line 2"),
        ("c,cold,,", "\"cold\" in the column limit is not a number"),
        ("c,NaN,,", "not a number"),
        ("c,,maybe,", "neither true nor false"),
        ("3.5E+14,,,", "a spreadsheet has rounded"),
        (",1,,", "is empty"),
        ("c,-18,5,true,Bonn", "5 cells, but the header has 4"),
        ("c,-18", "2 cells"),
        ("c,,,\"Bonn\nd,,,", "never closed"),
        ("c,,,\"old door\nd,,,\ne,,,19\" rack", "closed in the middle of a cell"),
        (&tall, "more than 1048576 bytes"),
        (&long, "256 bytes; the limit is 255"),
    ] {
        let error = exported(format!("{PLAIN}{row}\n")).unwrap_err();
        assert!(error.starts_with("line 4: ") && error.contains(cause), "{row}: {error}");
    }
    assert!(exported("serial;limit\na;1.250\n").unwrap_err().contains("ambiguous"));
    assert!(exported("serial;limit\na;1.250\nb;0,5\n").unwrap().contains("a,1250,"));
}

#[test]
fn quotes_that_swallow_no_row_are_text() {
    let file = "serial,site,\"a\nnote\"\na,19\" rack,\"two\nlines\" \nb,\"Hall\" 1,\"\"\"\"\n";
    assert_eq!(exported(file).unwrap(), "serial,limit,off,site\na,,,\"19\"\" rack\"\nb,,,Hall 1\n");
    assert!(exported("serial,\"site\na,north\n").unwrap_err().starts_with("line 1: a quote is never closed"));
}

#[test]
fn another_encoding_is_read_if_all_that_counts_is_ascii() {
    let file = "Kühlräume\nserial;limit;Größe\na;-18;Kühlraum\n";
    assert_eq!(exported(windows_1252(file)).unwrap(), "serial,limit,off,site\na,-18,,\n");
    for (file, line) in [("serial;site\na;Bonn\nb;Köln\n", 3), ("serial\nä\n", 2), ("serial;Limité\na;1\n", 1)] {
        let error = exported(windows_1252(file)).unwrap_err();
        assert!(error.starts_with(&format!("line {line}: ")) && error.contains("CSV UTF-8"), "{error}");
    }
}

#[test]
fn a_column_can_name_any_header() {
    let settings = |headers: &str| {
        Settings::from_toml(&format!(
            "input.topic = 't'\n[devices]\nkey = 'serial'\ncolumns = {{ limit = 0, low = 0, price = 0 }}\nheaders = {{ {headers} }}"
        ))
    };
    let named = settings("limit = 'Température (+)', low = 'Température (-)', price = '€'").unwrap();
    let schema = named.devices().unwrap();
    let exported = |file: Vec<u8>| FileTable::read(file, schema).map(|file| to_csv(&file.table, schema));
    let expected = "serial,limit,low,price\na,1,2,3\n";
    for file in ["€;TEMPÉRATURE（-）;Limit;\"Température\n(+)\";Serial\n3;2;9;1;a\n", expected] {
        assert_eq!(exported(file.into()).unwrap(), expected);
    }
    assert!(exported(windows_1252("serial;Température (+)\na;1\n")).unwrap_err().contains("CSV UTF-8"));
    for wrong in ["limit = 'Low'", "limit = 'a', low = 'A'", "limit = 'serial'", "limt = 'a'", "limit = ' '"] {
        assert!(settings(wrong).err().unwrap()[0].to_string().contains("devices.headers"), "{wrong}");
    }
}

#[test]
fn a_file_that_is_cut_at_any_byte_changes_nothing() {
    for whole in [PLAIN, "serial,limit\nab,-18.5\ncd,-20\n", "limit,serial\n1,ab\n2,cd\n"] {
        for length in 0..whole.len() {
            let result = applied(whole, &whole.as_bytes()[..length], None).unwrap_or_default();
            assert!(result.change.is_empty(), "{length} bytes of {whole}: {result:?}");
        }
    }
}

#[test]
fn rows_go_only_if_their_number_is_given_and_absent_columns_stay() {
    let file = b"serial,limit\n007,-20\n";
    let kept = applied(PLAIN, file, None).unwrap();
    assert_eq!((kept.kept, kept.change.rows), (1, 2));
    assert_eq!(kept.change.examples, ["changed \"007\": limit -18.5 → -20"]);
    assert_eq!(applied(PLAIN, file, Some(1)).unwrap().change.removed, 1);
    assert!(applied(PLAIN, file, Some(2)).unwrap_err().contains("lacks 1 rows of the table, not 2"));
    assert!(applied(PLAIN, b"", Some(2)).unwrap_err().contains("empty"));
}

#[test]
fn a_new_key_that_differs_from_an_absent_one_only_in_leading_zeros_is_refused() {
    for (old, new) in [("090", "90"), ("000", "0"), ("0090", "090"), ("90", "090")] {
        let base = format!("serial,limit\na,1\n{old},1\n");
        for remove in [None, Some(1)] {
            let error = applied(&base, format!("serial,limit\na,1\n{new},2\n").as_bytes(), remove).unwrap_err();
            let wanted = format!("line 3: the new key {new:?} differs only in leading zeros from {old:?}");
            assert!(error.starts_with(&wanted), "{error}");
        }
        let both = format!("serial,limit\n{old},1\n{new},2\n");
        assert_eq!(applied(&base, both.as_bytes(), None).unwrap().change.added, 1);
    }
    let file = b"serial,limit\n90,2\n900,2\n";
    assert_eq!(applied("serial,limit\n090,1\n90,1\n", file, None).unwrap().change.added, 1);
}

proptest! {
    #![proptest_config(hotspare_types::testing::cases(300))]

    #[test]
    fn an_export_has_no_formula_and_applies_as_no_change(
        rows in prop::collection::vec(("[-=+@'\",;|\t\r\n aü]{0,4}", prop_oneof![any::<f64>(), Just(1.125)]), 1..5),
    ) {
        let mut file = "serial,limit,site\n".to_owned();
        for (index, (text, number)) in rows.iter().enumerate() {
            file += &format!("\"{0}{index}\",{number:e},\"{0}\"\n", text.replace('"', "\"\""));
        }
        let export = exported(&*file).unwrap();
        for row in csv::Reader::from_reader(export.as_bytes()).into_records().map(Result::unwrap) {
            prop_assert!(![&row[0], &row[3]].iter().any(|text| text.starts_with(['=', '+', '-', '@', '\t', '\r'])), "{export}");
        }
        let again = applied(&file, export.as_bytes(), None).unwrap();
        prop_assert!(again.change.is_empty() && again.kept == 0, "{export}: {again:?}");
    }

    #[test]
    fn whatever_is_accepted_survives_an_export(noise in "[\u{feff}\u{a0}\"',;\t\r\n .1Eeü+-]{0,16}") {
        if let Ok(export) = exported(format!("serial,site\n{noise}")) {
            prop_assert_eq!(exported(&*export), Ok(export));
        }
    }
}
