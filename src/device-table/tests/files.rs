//! Files as people save them, and what they change.

use hotspare_types::device_table::ChangeResult;
use proptest::prelude::*;

use super::schema;
use crate::change::Draft;
use crate::{Edit, table_of_file, to_csv};

const PLAIN: &str = "serial,limit,off,site\n007,-18.5,true,Köln\nb,,false,\"Hall 1, left\"\n";

fn exported(file: impl Into<Vec<u8>>) -> Result<String, String> {
    Ok(to_csv(&table_of_file(file.into(), &schema())?, &schema()))
}

fn applied(base: &str, file: &[u8], remove: Option<u64>) -> Result<ChangeResult, String> {
    let base = table_of_file(base.into(), &schema())?;
    Ok(Draft::new(&base, base.rows().count() as u64, &schema(), Edit::File { bytes: file.to_vec(), remove })?.result)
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
        (&long, "256 bytes; the limit is 255"),
    ] {
        let error = exported(format!("{PLAIN}{row}\n")).unwrap_err();
        assert!(error.starts_with("line 4: ") && error.contains(cause), "{row}: {error}");
    }
    assert!(exported("serial;limit\na;1.250\n").unwrap_err().contains("ambiguous"));
    assert!(exported("serial;limit\na;1.250\nb;0,5\n").unwrap().contains("a,1250,"));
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
    assert!(applied(PLAIN, file, Some(2)).unwrap_err().contains("--remove 1"));
    assert!(applied(PLAIN, b"", Some(2)).unwrap_err().contains("empty"));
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
