use crate::expression::{Expression, Kind, Names, Purpose, Type, Value};

/// `value`, `time_ms`, `metric` and `labels` are declared as for a rule. Nothing is known of `any`. The others come from a sample.
fn type_of(name: &str) -> Type {
    let observed = match name {
        "value" => return Kind::Double.into(),
        "time_ms" => return Kind::Int.into(),
        "labels" => return Kind::Text.into(),
        "metric" => {
            return Names {
                title: "the metrics",
                listed: ["temperature".to_owned()].into(),
                pattern: None,
                is_partial: false,
            }
            .into();
        }
        "number" => vec![Value::Double(1.0)],
        "flag" => vec![Value::Bool(true)],
        "word" => vec![Value::text("ON")],
        "quoted" => vec![Value::text("9.0"), Value::text("10")],
        "mixed" => vec![Value::text("3"), Value::Double(3.0)],
        "list" => vec![Value::List(vec![Value::Map(vec![(Value::text("v"), Value::text("5"))].into())].into())],
        _ => Vec::new(),
    };
    let mut sampled = Type::default();
    observed.iter().for_each(|value| sampled.observe(value));
    sampled
}

fn warnings(text: &str, purpose: Purpose) -> Vec<String> {
    Expression::compile(text, &|name, _| Ok(name.to_owned())).unwrap().check(purpose, |name| type_of(name))
}

#[test]
fn each_mistake_gets_one_warning_with_its_cause() {
    let mistakes = [
        ("value == true", "column 7 of `value == true`: value (a number) never equals true. Repair: write 1 for true"),
        ("value != 'false'", "write 0 for false"),
        ("value in ['1', '2']", "never equals"),
        ("value && flag", "neither true nor false"),
        ("labels.zone == 3", "double(labels.zone)"),
        ("labels.zone in ['1', 2]", "never equals 2"),
        ("labels.open == true", "write \"true\" in quotes"),
        ("labels.limit != null", "has(labels.limit)"),
        ("value > labels.limit", "always fails. Repair: convert the string, as in double(labels.limit)"),
        ("labels.floor > '9'", "as text"),
        ("any > '30'", "as text"),
        ("'temp' == metric", "metric is never \"temp\": the metrics are [\"temperature\"]"),
        ("metric in ['temperature', 'temp']", "never \"temp\""),
        ("value > {'temp': 5}[metric]", "never \"temp\""),
        ("metric.startsWith('Temp')", "always false"),
        ("value < 2 && flag && 8 < value", "no value satisfies both"),
        ("word == 'ON' && word == 'OFF'", "no word satisfies both"),
        ("value > 2 || flag || value < 8", "every value satisfies one side"),
        ("word != 'ON' || word != 'OFF'", "every word satisfies one side"),
        ("timestamp(time_ms).getHours('UTC') >= 22 && timestamp(time_ms).getHours('UTC') < 6", "always false"),
        ("time_ms.getDayOfWeek() == 7", "from 0 to 6"),
        ("cel.bind(h, time_ms.getHours(), h >= 22 && h < 6)", "no h satisfies both"),
        ("(any - 32) * (5 / 9)", "5 / 9 gives 0. Repair: write 5.0 / 9.0"),
        ("9 / 5 * any + 32", "9 / 5 gives 1"),
        ("math.pow(value, 1 / 3)", "1 / 3 gives 0"),
        ("value / ((time_ms - 5) / 60000) > 2", "divide by 60000.0"),
        ("flag ? hex(any) / 2 - 40 : null", "divide by 2.0"),
        ("cel.bind(k, 1 / 10, value * k)", "1 / 10 gives 0"),
        ("size(list.filter(e, e.v == '5')) / size(list) * 100", "double(...)"),
        ("value / 0", "divides by zero"),
        ("quoted + quoted + quoted", "as text. Repair: convert each with double()"),
        ("quoted > quoted", "as text"),
        ("quoted * 2", "double(quoted)"),
        ("quoted == 9 ? null : double(quoted)", "never equals 9"),
        ("quoted == '9'", "\"9.0\" in the sample does not equal \"9\""),
        ("mixed == 3", "as a string never equals 3"),
        ("number == 'ON'", "a number in the sample"),
        ("{'ON': 1, 'OFF': 0}[number]", "never equals"),
        ("flag == 1", "compare it with true or false"),
        ("word == 'on'", "lowerAscii"),
        ("list.exists(e, e.v == 5)", "never equals 5"),
        ("list.map(e, e.v).sum()", "map(x, double(x))"),
        ("any.split('/')[1] == 3", "never equals 3"),
        ("base64.decode(any)", "the result is bytes"),
    ];
    let found = mistakes.map(|(text, wanted)| (text, wanted, warnings(text, Purpose::Number)));
    let wrong: Vec<_> =
        found.iter().filter(|(_, wanted, all)| !matches!(&all[..], [one] if one.contains(wanted))).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn idioms_and_precautions_get_none() {
    let correct = [
        "(any - 32) * 5 / 9 + 3600 / 60",
        "time_ms / 3600000 % 24 >= 7 && (time_ms - 5) / 1000 > 60",
        "int(hex(any) / 256) + hex(any) / 10 * 10",
        "hex(any) * 16 + hex(any) / 16",
        "signed(hex(quoted + quoted), 16) / 10",
        "double(quoted + '.' + quoted)",
        "quoted == '10' && labels.zone == '3' && any == 3 && any.date >= '2024-01-01'",
        "number == 'ON' ? 1 : number == 'OFF' ? 0 : number",
        "number != 'n/a'",
        "number == null ? 0 : 1",
        "flag == true || flag == 'true' || flag in [1, true]",
        "mixed == 3 || mixed == '3'",
        "word == 'ON' || word == 'on'",
        "value >= 2 && value <= 2 && value != 3",
        "value > 1 && value < 1.5",
        "value < 2 || value > 2",
        "word != 'ON' && word != 'OFF' && any != null",
        "time_ms.getHours('UTC') >= 22 && time_ms.getHours('Europe/Berlin') < 6",
        "any.substring(11, 13) >= '07'",
        "math.greatest(1, number, value, any, 5)",
        "list.map(e, double(e.v)).sum() / size(list)",
        "base64.decode(any).intBE(1, 2) / 100",
    ];
    assert_eq!(correct.map(|text| warnings(text, Purpose::Number)).concat(), [""; 0]);
    assert_eq!(warnings("quoted + quoted", Purpose::Text), [""; 0]);
}
