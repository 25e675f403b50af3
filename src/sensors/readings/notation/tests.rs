use super::{common_format, format_of, has_month_name, repair};

#[test]
fn a_date_with_a_month_name_gives_the_format_that_reads_it() {
    for (text, wanted, iso) in [
        ("02-Mar-22 12:00:43 PM", "%d-%b-%y %I:%M:%S %p", "2022-03-02T12:00:43"),
        ("2 March 2022 12:00", "%d %B %Y %H:%M", "2022-03-02T12:00:00"),
        ("Mar 2, 2022 12:00:43 AM", "%b %d, %Y %I:%M:%S %p", "2022-03-02T00:00:43"),
        ("March 2, 2022 at 1:00PM", "%B %d, %Y at %I:%M%p", "2022-03-02T13:00:00"),
        ("02-MAR-22 01.00.43.250000 PM", "%d-%b-%y %I.%M.%S%.f %p", "2022-03-02T13:00:43.25"),
        ("Wed Mar  2 12:00:43 2022", "%a %b %d %H:%M:%S %Y", "2022-03-02T12:00:43"),
        ("02/Mar/2022:12:00:43 +0100", "%d/%b/%Y:%H:%M:%S %z", "2022-03-02T11:00:43Z"),
        ("2022-Mar-02 12:00-05:00", "%Y-%b-%d %H:%M%:z", "2022-03-02T17:00:00Z"),
        ("12:00 2-Mar-2022", "%H:%M %d-%b-%Y", "2022-03-02T12:00:00"),
        ("2 Mar 2022", "%d %b %Y", "2022-03-02T00:00:00"),
    ] {
        let format = format_of(text).expect(text);
        assert_eq!(format.text(), wanted);
        assert_eq!(format.to_iso(text).as_deref(), Some(iso), "{text}");
    }
}

#[test]
fn a_text_that_is_no_whole_date_gives_no_format() {
    for text in ["Mar 2 12:00:43", "Mar 2 12.00.43", "March 2022", "31 Feb 2022", "2 Mar 2022 12:00,5", "Marker 2", "ä"]
    {
        assert!(!has_month_name(text), "{text}");
    }
}

#[test]
fn the_other_months_show_whether_may_is_a_full_name() {
    for (other, wanted) in [("1 June 2022", "%d %B %Y"), ("1 Jun 2022", "%d %b %Y")] {
        assert_eq!(common_format(&["30 May 2022", "31 May 2022", other]).unwrap().text(), wanted);
    }
}

#[test]
fn an_abbreviation_gets_the_offsets_of_the_whole_year_or_none() {
    let advice = |text: &str| repair(text, &["ts".to_owned()]).unwrap_or_default();
    let expression = r#"'body["ts"].replace(" CET", "+01:00").replace(" CEST", "+02:00")'"#;
    assert!(advice("2022-07-02 12:00:43 CEST").ends_with(expression));
    assert!(advice("Wed Mar 2 12:00:43 CET 2022").ends_with(r#"format = "%a %b %d %H:%M:%S%:z %Y""#));
    assert!(advice("2022-03-02 12:00:43 IST").starts_with("If IST is +hh:mm"));
    assert_eq!(advice("2022-03-02 12:00:43 +0100 CET"), "");
}
