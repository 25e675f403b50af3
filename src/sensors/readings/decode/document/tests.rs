use proptest::prelude::*;

use super::{BadJson, Content, DecodeSettings, Document, NodeId, Pointer, Projection, Projector, Scratch};

fn is_json(text: impl AsRef<[u8]>) -> bool {
    Scratch::default().parse(text.as_ref(), None).is_ok()
}

/// The value at the pointer, formatted so that its type is visible.
fn look(text: &str, decode: Option<&str>, pointer: &str) -> Result<Option<String>, BadJson> {
    let decode = decode.and_then(Pointer::parse);
    look_in(&mut Scratch::default(), text, decode.as_ref(), &Pointer::parse(pointer).expect("a pointer"))
}

fn settings(decode: Option<&Pointer>) -> Option<DecodeSettings> {
    decode.map(|pointer| DecodeSettings::Embedded { pointer: pointer.clone(), is_base64: false, allows_nan: false })
}

fn look_in(
    scratch: &mut Scratch,
    text: &str,
    decode: Option<&Pointer>,
    pointer: &Pointer,
) -> Result<Option<String>, BadJson> {
    let document = scratch.parse(text.as_bytes(), settings(decode).as_ref())?;
    let node_id = document.resolve(NodeId::ROOT, pointer);
    Ok(node_id.map(|node_id| match document.content(node_id) {
        Content::Null => "null".to_owned(),
        Content::Bool(value) => value.to_string(),
        Content::Number(written) => written.to_owned(),
        Content::Text(text) => format!("{text:?}"),
        Content::Binary(scalar) => scalar.to_text(),
        Content::Container => "container".to_owned(),
    }))
}

fn found(text: &str, pointer: &str) -> Option<String> {
    look(text, None, pointer).expect("JSON")
}

#[test]
fn invalid_json_is_rejected_at_any_depth() {
    let deep = "[".repeat(128) + &"]".repeat(128);
    for text in [
        "",
        " ",
        "nan",
        "NaN",
        "Infinity",
        "-Infinity",
        "[1,]",
        "{} {}",
        "01",
        "-",
        "1.",
        ".5",
        "1e",
        "+1",
        "\"\t\"",
        "\"a",
        "\"\\x\"",
        "\"\\u12\"",
        "\"\\u+123\"",
        "{a:1}",
        "{\"a\"}",
        "{\"a\":}",
        "{\"a\":1,}",
        "[1 2]",
        "tru",
        "nulll",
        "[",
        "{\"a\":1",
        "]",
        r#""\ud800""#,
        r#""\udc00\ud800""#,
        r#""\ud800x\n""#,
        r#""\ud800\n""#,
        r#""\ud800\u0041""#,
        "'a'",
        "/**/1",
        "\u{feff}\u{feff}1",
        "1\u{a0}",
        deep.as_str(),
    ] {
        assert!(!is_json(text), "{text}");
        assert!(!is_json(format!("{{\"skipped\":[{text}],\"b\":1}}")) || text.trim().is_empty(), "{text}");
    }
    assert!(!is_json(b"\"\xff\""));
    assert!(!is_json(b"\"\xed\xa0\x80\"")); // a surrogate in UTF-8
}

#[test]
fn valid_json_is_accepted() {
    let deep = "[".repeat(127) + &"]".repeat(127);
    let brackets = format!("\"{}\"", "[".repeat(200));
    for text in [
        r#""\ud83c\udf21""#,
        r#""\\ud800""#,
        "1e999",
        "-0",
        "0.10E-007",
        " [ ] ",
        "{ \"a\" : [ 1 , { } ] }\r\n\t",
        "\u{feff}1",
        "\"\u{7f}\u{2028}\"",
        r#""\/\b\f\n\r\t\"\\""#,
        deep.as_str(),
        brackets.as_str(),
    ] {
        assert!(is_json(text), "{text}");
    }
}

#[test]
fn pointers_lead_where_the_rfc_says() {
    let document = r#"{"a/b":{"m~n":[1,{"":2}]},"01":3,"":4,"c":"é\n\ud83c\udf21","d":[[5,6],7]}"#;
    for (pointer, expected) in [
        ("", Some("container")),
        ("/a~1b/m~0n/0", Some("1")),
        ("/a~1b/m~0n/1/", Some("2")),
        ("/01", Some("3")),
        ("/", Some("4")),
        ("/c", Some("\"é\\n🌡\"")),
        ("/d/0/1", Some("6")),
        ("/d/1", Some("7")),
        ("/x", None),
        ("/a~1b/m~0n/00", None),
        ("/a~1b/m~0n/-", None),
        ("/a~1b/m~0n/2", None),
        ("/01/0", None),
        ("/c/0", None),
    ] {
        assert_eq!(found(document, pointer).as_deref(), expected, "{pointer}");
    }
}

#[test]
fn the_last_duplicate_key_wins_however_it_is_escaped() {
    assert_eq!(found(r#"{"a":{"b":1},"\u0061":{"c":2},"b":0}"#, "/a/c").as_deref(), Some("2"));
    assert_eq!(found(r#"{"a":{"b":1},"a":{"c":2}}"#, "/a/b"), None);
    assert_eq!(found(r#"{"a":1,"a":null}"#, "/a").as_deref(), Some("null"));
}

#[test]
fn numbers_stay_as_they_are_written() {
    for number in ["1.0", "1E3", "-0", "2882429806056571124", "1e+05", "123456789012345678901234567890.00"] {
        assert_eq!(found(&format!("[{number}]"), "/0").as_deref(), Some(number));
    }
}

#[test]
fn embedded_json_replaces_its_string() {
    let decoded = |text: &str, decode: &str, pointer: &str| look(text, Some(decode), pointer);
    let text = r#"{"p":"{\"t\":[1,\"\\u00e9\"],\"p\":2}","t":3,"a":[0,"[4,5]",6]}"#;
    assert_eq!(decoded(text, "/p", "/p/t/1"), Ok(Some("\"é\"".to_owned())));
    assert_eq!(decoded(text, "/p", "/p/p"), Ok(Some("2".to_owned())));
    assert_eq!(decoded(text, "/p", "/p"), Ok(Some("container".to_owned())));
    assert_eq!(decoded(text, "/p", "/t"), Ok(Some("3".to_owned())));
    assert_eq!(decoded(text, "/a/1", "/a/1/1"), Ok(Some("5".to_owned())));
    assert_eq!(decoded(text, "/a/1", "/a/2"), Ok(Some("6".to_owned())));
    assert_eq!(decoded(text, "/t", "/t"), Ok(Some("3".to_owned())));
    assert_eq!(decoded(text, "/x", "/t"), Ok(Some("3".to_owned())));
    assert_eq!(decoded(r#""{\"a\":1}""#, "", "/a"), Ok(Some("1".to_owned())));
    assert_eq!(decoded(r#""\"{}\"""#, "", ""), Ok(Some("\"{}\"".to_owned())));
    for bad in [r#"{"p":""}"#, r#"{"p":"{"}"#, r#"{"p":"\ufeff1"}"#, r#"{"p":"\"\\ud800\""}"#] {
        assert!(decoded(bad, "/p", "/t").is_err_and(|bad| bad.is_inner), "{bad}");
    }
}

#[test]
fn an_element_that_was_decoded_is_an_element_still() {
    let (decode, records) = (Pointer::parse("/0").expect("a pointer"), Pointer::parse("").expect("a pointer"));
    let mut scratch = Scratch::default();
    let document = scratch.parse(br#"["{\"v\":1}",{"v":2}]"#, settings(Some(&decode)).as_ref()).expect("JSON");
    let array = document.resolve(NodeId::ROOT, &records).expect("the root");
    let pointer = Pointer::parse("/v").expect("a pointer");
    let values: Vec<_> = document
        .elements(array)
        .map(|element| document.resolve(element, &pointer).map(|node_id| document.content(node_id)))
        .collect();
    assert_eq!(values, [Some(Content::Number("1")), Some(Content::Number("2"))]);
}

#[test]
fn an_escaped_string_is_found_after_its_offset_changes() {
    let pointer = Pointer::parse("/id").expect("a pointer");
    let mut scratch = Scratch::default();
    for text in [r#"{"v":9.5,"id":"caf\u00e9"}"#, r#"{"v":10.25,"id":"caf\u00e9"}"#] {
        assert_eq!(look_in(&mut scratch, text, None, &pointer), Ok(Some("\"café\"".to_owned())), "{text}");
    }
}

/// The content of every node of the document.
fn contents(scratch: &mut Scratch, text: &str, decode: Option<&Pointer>) -> Result<Vec<String>, BadJson> {
    let document = scratch.parse(text.as_bytes(), settings(decode).as_ref())?;
    Ok((0..document.nodes.len()).map(|at| format!("{:?}", document.content(NodeId(at)))).collect())
}

/// A sequence of texts, each differing from the previous one in one value. Some are invalid JSON.
fn alike() -> impl Strategy<Value = Vec<String>> {
    const SHAPES: [&str; 4] = ["{\"a\":@,\"b\":[@,{\"b\":@}]}", "{\"a\":@, \"a\":@,\"\\u0062\":@}", "[@,@,@]", "@"];
    const LEAVES: [&str; 16] = [
        "1",
        "-0.25",
        "17",
        "1e5",
        "01",
        "1.",
        "\"\"",
        "\"x\"",
        "\"é1\"",
        "\"\\n\"",
        "\"\\\"\"",
        "\"{\\\"a\\\":7}\"",
        "null",
        "true",
        "{}",
        "",
    ];
    let leaf = || prop::sample::select(&LEAVES);
    (prop::sample::select(&SHAPES), [leaf(), leaf(), leaf()], prop::collection::vec((0..3_usize, leaf()), 1..20))
        .prop_map(|(shape, mut leaves, changes)| {
            let text = |(node_id, leaf): (usize, &'static str)| {
                leaves[node_id] = leaf;
                leaves.iter().fold(shape.to_owned(), |text, leaf| text.replacen('@', leaf, 1))
            };
            changes.into_iter().map(text).collect()
        })
}

/// Any JSON value, with messy but valid text.
fn json() -> impl Strategy<Value = serde_json::Value> {
    let leaf = prop_oneof![
        Just(serde_json::Value::Null),
        any::<bool>().prop_map(serde_json::Value::from),
        any::<i64>().prop_map(serde_json::Value::from),
        any::<String>().prop_map(serde_json::Value::from),
    ];
    leaf.prop_recursive(6, 60, 6, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..6).prop_map(serde_json::Value::from),
            prop::collection::hash_map("[a-c\"\\\\é/~]{0,2}", inner, 0..6)
                .prop_map(|map| serde_json::Value::Object(map.into_iter().collect())),
        ]
    })
}

/// Valid and broken texts with repeated and escaped names, and whitespace.
fn messy_json() -> impl Strategy<Value = String> {
    const LEAVES: [&str; 9] =
        ["1", "-2.5e3", "null", "true", "\"\"", "\"é\"", "\"\\n\"", "\"{\\\"a\\\":7}\"", "\"\\ud83c\\udf21\""];
    const NAMES: [&str; 7] = ["\"a\"", "\"b\"", "\"\\u0061\"", "\"0\"", "\"\"", "\"ab\"", "\n\"b\" "];
    let valid = prop::sample::select(&LEAVES).prop_map(str::to_owned).prop_recursive(4, 40, 5, |inner| {
        let member = (prop::sample::select(&NAMES), inner.clone()).prop_map(|(name, value)| format!("{name}: {value}"));
        prop_oneof![
            1 => prop::collection::vec(inner, 0..3).prop_map(|elements| format!("[{}]", elements.join(","))),
            4 => prop::collection::vec(member, 0..5).prop_map(|members| format!("{{{}\t}}", members.join(","))),
        ]
    });
    (valid, prop::option::weighted(0.3, (any::<prop::sample::Index>(), "[\\[\\]{}\",:\\\\0e\\n]?"))).prop_map(
        |(text, damage)| {
            let Some((at, replacement)) = damage else { return text };
            let at = text.floor_char_boundary(at.index(text.len()));
            [&text[..at], &replacement, &text[text.ceil_char_boundary(at + 1)..]].concat()
        },
    )
}

#[test]
fn a_projection_has_nodes_only_on_the_way_to_its_pointers() {
    let projection = Projection::of(&[&Pointer::parse("/a/b").expect("a pointer")]).expect("a projection");
    let project =
        |text: &str| Ok(Projector::default().parse(text.as_bytes(), &projection, None)?.to_json(NodeId::ROOT));
    assert_eq!(
        project(r#"{"x":[{"a":1}],"a":{"c":2,"b":{"d":3}},"b":4}"#),
        Ok(serde_json::json!({"a": {"b": {"d": 3}}}))
    );
    let nested = |depth| format!("{{\"x\":{}{}}}", "[".repeat(depth), "]".repeat(depth));
    assert_eq!(
        [126, 127].map(|depth| project(&nested(depth)).err()),
        [None, Some(BadJson { at: 131, is_inner: false })]
    );
}

proptest! {
    #![proptest_config(hotspare_types::testing::cases(2048))]
    #[test]
    fn a_projection_finds_and_refuses_what_the_full_parser_does(
        texts in prop::collection::vec(messy_json(), 1..6),
        pointers in prop::collection::vec("(/(a|b|0|ab|)){1,3}", 1..5),
        is_decoded: bool,
    ) {
        let pointers: Vec<_> = pointers.iter().filter_map(|pointer| Pointer::parse(pointer)).collect();
        let projection = Projection::of(&pointers.iter().collect::<Vec<_>>()).expect("a projection");
        let (decode, mut projector) = (settings(pointers.first().filter(|_| is_decoded)), Projector::default());
        let find = |document: Document<'_>| -> Vec<_> {
            pointers.iter().map(|pointer| document.resolve(NodeId::ROOT, pointer).map(|found| document.to_json(found))).collect()
        };
        for text in texts {
            let expected = Scratch::default().parse(text.as_bytes(), decode.as_ref()).map(find);
            prop_assert_eq!(projector.parse(text.as_bytes(), &projection, decode.as_ref()).map(find), expected, "{}", text);
        }
    }
}

proptest! {
    #![proptest_config(hotspare_types::testing::cases(256))]
    #[test]
    fn pointers_lead_to_what_serde_json_finds(value in json(), pointer in "(/[a-c0-2\"\\\\é]{0,2}){0,3}") {
        let text = value.to_string();
        let expected = value.pointer(&pointer).map(|node| match node {
            serde_json::Value::String(text) => format!("{text:?}"),
            serde_json::Value::Array(_) | serde_json::Value::Object(_) => "container".to_owned(),
            other => other.to_string(),
        });
        prop_assert_eq!(found(&text, &pointer), expected);
    }

    #[test]
    fn parsing_does_not_depend_on_earlier_records(texts in alike(), is_decoded: bool) {
        let [pointer, other] = ["/a", "/b/1/b"].map(|pointer| Pointer::parse(pointer).expect("a pointer"));
        let decode = Some(&pointer).filter(|_| is_decoded);
        let mut scratch = Scratch::default();
        for text in texts {
            prop_assert_eq!(contents(&mut scratch, &text, decode), contents(&mut Scratch::default(), &text, decode), "{}", text);
            for pointer in [&pointer, &other] {
                let expected = look_in(&mut Scratch::default(), &text, decode, pointer);
                prop_assert_eq!(look_in(&mut scratch, &text, decode, pointer), expected, "{}", text);
            }
        }
    }

    #[test]
    fn serde_json_accepts_all_accepted_input(text in "[\\[\\]{}\",:\\\\u0dDcC8e+.1 -]{0,12}") {
        if is_json(&text) {
            prop_assert!(serde_json::from_str::<serde::de::IgnoredAny>(&text).is_ok());
        }
    }

    #[test]
    fn bytes_of_any_kind_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..64)) {
        let _ = is_json(&bytes);
    }
}
