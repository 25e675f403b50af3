use cel::{Context, Program};
use proptest::prelude::*;

use super::{Budget, Evaluated, Expression, Purpose, Scope, Type, Value};

/// Has the double `x`, the string `s` and the null `n`. `gone` is absent.
struct Variables;

impl<'a> Scope<'a, String> for Variables {
    fn get(&self, name: &String, _: &mut Budget) -> Option<Evaluated<'a>> {
        let all = [("x", Value::Double(21.5)), ("s", Value::text("tele/pump/état")), ("n", Value::Null)];
        all.into_iter().find(|(known, _)| known == name).map(|(_, value)| Ok(value))
    }

    fn zones(&self) -> &[jiff::tz::TimeZone] {
        &[]
    }

    fn has(&self, name: &String) -> bool {
        self.get(name, &mut Budget::default()).is_some()
    }
}

fn compile(text: &str) -> Result<Expression<String>, String> {
    let is_known = |name: &str| ["x", "s", "n", "gone"].contains(&name);
    let resolve = |name: &str, path: &[String]| match path {
        [] if is_known(name) => Ok(name.to_owned()),
        _ => Err(format!("unknown variable {name}")),
    };
    Expression::compile(text, &resolve)
}

fn show(value: &Value<'_>) -> String {
    match value {
        Value::Double(number) => format!("{number:?}"),
        Value::Text(text) => format!("{text:?}"),
        Value::List(items) => format!("[{}]", Vec::from_iter(items.iter().map(show)).join(", ")),
        other => other.to_string(),
    }
}

fn result(text: &str) -> String {
    match compile(text) {
        Ok(expression) => {
            expression.check(Purpose::Number, |_| Type::default());
            expression
                .evaluate(&Variables, &mut Budget::default())
                .map_or_else(|failure| format!("fails: {failure}"), |it| show(&it))
        }
        Err(mistake) => format!("refused: {}", mistake.lines().next().unwrap()),
    }
}

/// What the evaluator of the `cel` crate computes, if it succeeds.
fn result_of_crate(text: &str) -> Option<String> {
    fn show(value: &cel::Value) -> Option<String> {
        Some(match value {
            cel::Value::Null => "null".to_owned(),
            cel::Value::Bool(flag) => flag.to_string(),
            cel::Value::Int(number) => number.to_string(),
            cel::Value::Float(number) => format!("{number:?}"),
            cel::Value::String(text) => format!("{text:?}"),
            cel::Value::List(items) => format!("[{}]", items.iter().map(show).collect::<Option<Vec<_>>>()?.join(", ")),
            _ => return None,
        })
    }
    let mut context = Context::default();
    context.add_variable_from_value("x", 21.5);
    context.add_variable_from_value("s", "tele/pump/état");
    context.add_variable_from_value("n", cel::Value::Null);
    show(&Program::compile(text).ok()?.execute(&context).ok()?)
}

/// These results are part of the rules. A change needs a new rules version.
#[test]
fn every_golden_case_has_its_result() {
    let cases = include_str!("golden.txt").lines().filter_map(|line| line.split_once("  =>  "));
    let wrong: Vec<_> = cases.map(|(text, wanted)| (text, wanted, result(text))).filter(|it| it.1 != it.2).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn size_depth_and_work_are_limited() {
    assert_eq!(result(&" ".repeat(5000)), "refused: has 5000 bytes; the limit is 4096");
    let nested = |open: &str, close: &str| format!("{}x{}", open.repeat(500), close.repeat(500));
    for text in [nested("(", ")"), nested("[", "]"), nested("", "+1"), nested("", ".trim()"), nested("x?x:", "")] {
        assert!(result(&text).starts_with("refused: is too deep: the limits are 32"), "{text}");
    }
    let doubled = |step: &str| format!("[s]{}", format!(".map(v, {step})").repeat(24));
    let ten = "[0,1,2,3,4,5,6,7,8,9]";
    let loops = format!("{}true{} || true", format!("{ten}.all(v, ").repeat(8), ")".repeat(8));
    for text in [doubled("v + v"), doubled("v.replace('', v)"), format!("{0} == {0}", doubled("[v, v]")), loops] {
        assert_eq!(result(&text), "fails: it needs more than 10000 steps", "{text}");
    }
}

#[test]
fn a_mistake_is_shown_under_its_line() {
    let mistake = compile("'é' == s &&\n  y > 1").unwrap_err();
    assert_eq!(mistake, "line 2, column 3: unknown variable y\n      y > 1\n      ^");
}

/// Expressions of one type each, so that most of them have a result: numbers, ints and conditions.
fn typed(depth: u32) -> [BoxedStrategy<String>; 3] {
    let of = |texts: &'static [&'static str]| prop::sample::select(texts).prop_map(str::to_owned).boxed();
    let leaves = [
        of(&["x", "0.0", "1.5", "1e308"]),
        of(&["0", "3", "7", "9223372036854775807"]),
        of(&["true", "false", "gone"]),
    ];
    let Some(depth) = depth.checked_sub(1) else { return leaves };
    let [double, int, flag] = typed(depth);
    let fill = |forms| {
        let parts = (of(forms), [double.clone(), double.clone(), int.clone(), int.clone(), flag.clone(), flag.clone()]);
        let fill = |(form, parts): (String, [String; 6])| {
            ["A", "B", "I", "J", "P", "Q"]
                .iter()
                .zip(parts)
                .fold(form, |text, (name, part)| text.replace(name, &format!("({part})")))
        };
        parts.prop_map(fill).boxed()
    };
    [
        fill(&[
            "A + B",
            "A - B",
            "A * B",
            "A / B",
            "-A",
            "P ? A : B",
            "double(I)",
            "[A, B][I % 2]",
            "{true: A, false: B}[P]",
        ]),
        fill(&[
            "I + J",
            "I - J",
            "I * J",
            "I / J",
            "I % J",
            "-I",
            "int(A)",
            "size([I, J].filter(v, v > 3))",
            "[I].map(v, v + J)[0]",
        ]),
        fill(&[
            "P && Q",
            "P || Q",
            "!P",
            "A < B",
            "I >= J",
            "A == B",
            "I != J",
            "I in [J, 3]",
            "[P, Q].all(v, v)",
            "[I, J].exists(v, 7 / v == 1)",
        ]),
    ]
}

fn arithmetic() -> impl Strategy<Value = String> {
    let leaves = prop::sample::select(&["x", "-x", "0", "7", "2", "0.0", "1e308"][..]).prop_map(str::to_owned);
    leaves.prop_recursive(3, 8, 2, |inner| {
        (inner.clone(), "[-+*/%]", inner, "-?").prop_map(|(a, op, b, sign)| format!("{sign}(({a}) {op} ({b}))"))
    })
}

fn tokens() -> impl Strategy<Value = String> {
    const TOKENS: &str = "x s n gone v 1 -1 0.5 64 9223372036854775807 '' 'é' true null + - * / % == < && || ! ? : in ( ) [ ] { } , . \
        .map(v, .all(v, .filter(v, .exists_one(v, .split( .substring( .replace( .join( .matches( size( int( string( hex( signed( \
        cel.bind(v, .sum( .getHours( timestamp( b'ab' .intBE( base64.decode( float32( has( math.least( math.pow( math.bitShiftLeft( ) ) ) ` \\ \" \n";
    prop::collection::vec(prop::sample::select(Vec::from_iter(TOKENS.split(' '))), 0..9)
        .prop_map(|tokens| tokens.join(" "))
}

#[test]
fn only_the_evaluator_compares_equal_doubles() {
    let expression = compile("x < 9007199254740993").unwrap();
    assert_eq!(
        [1.0, 9_007_199_254_740_992.0, f64::NAN].map(|x| expression.compare(|_| Some(x))),
        [Some(true), None, None]
    );
}

proptest! {
    #![proptest_config(hotspare_types::testing::cases(256))]
    #[test]
    fn results_equal_those_of_the_crate(text in proptest::strategy::Union::new(typed(3))) {
        if let Some(wanted) = result_of_crate(&text) {
            prop_assert_eq!(result(&text), wanted);
        }
    }

    #[test]
    fn the_fast_path_equals_the_evaluator(text in arithmetic()) {
        if let Some(number) = compile(&text).unwrap().compute(|_| Some(21.5)) {
            prop_assert_eq!(result(&text), format!("{number:?}"));
        }
    }

    #[test]
    fn fast_comparisons_equal_the_evaluator(left in arithmetic(), operator in "[<>]=?|[=!]=", right in arithmetic()) {
        let text = format!("{left} {operator} {right}");
        if let Some(holds) = compile(&text).unwrap().compare(|_| Some(21.5)) {
            prop_assert_eq!(result(&text), holds.to_string());
        }
    }

    #[test]
    fn no_text_causes_a_panic(texts in prop::collection::vec(tokens(), 8)) {
        for text in texts {
            prop_assert_ne!(result(&text), "refused: is not valid CEL", "{}", text);
        }
    }

    #[test]
    fn no_arguments_cause_a_panic(
        function in prop::sample::select(<super::functions::Function as strum::VariantArray>::VARIANTS),
        picks in prop::collection::vec(prop::collection::vec(0..12usize, 1..4), 32),
    ) {
        let list = Value::List(vec![Value::Int(1), Value::text("a")].into());
        let numbers = [Value::Int(i64::MIN), Value::Int(64), Value::Double(f64::NAN), Value::Double(1e30), Value::Long(i128::MAX)];
        let values = [numbers, [Value::Int(1), Value::text(""), Value::text("é1"), Value::Null, list]].concat();
        let values = [values, vec![Value::Bytes(vec![0xff; 9].into()), Value::Timestamp(0)]].concat();
        for picks in picks.into_iter().filter(|picks| function.arity().contains(&picks.len())) {
            _ = function.call(&Vec::from_iter(picks.into_iter().map(|pick| values[pick].clone())), &mut Budget::default());
        }
    }
}
