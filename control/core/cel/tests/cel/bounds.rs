//! Tests that expressions cannot run forever or exhaust the memory or the stack.

use dhow_cel::{Env, Scope, Type, Value};
use serde_json::json;

fn run(text: &str) -> Result<String, String> {
    run_for(text, 1_000_000)
}

fn run_for(text: &str, limit: u64) -> Result<String, String> {
    let object = json!({"l": (0..1000).collect::<Vec<_>>(), "s": "x".repeat(1000)});
    let mut env = Env::default();
    env.declare("object", Type::Dyn);
    let program = env.compile(text).map_err(|issues| issues.to_string())?;
    let mut scope = Scope::new(&env);
    scope.set(&env, "object", Value::of(&object));
    let (outcome, _) = program.run(&scope, limit);
    outcome.map(|value| value.to_string()).map_err(|error| error.to_string())
}

#[test]
fn what_costs_too_much_ends() {
    let doubled = |begin: &str| {
        let names = (0..60).map(|at| format!("cel.bind(x{}, x{at} + x{at}, ", at + 1)).collect::<String>();
        format!("cel.bind(x0, {begin}, {names} x60.size(){})", ")".repeat(60))
    };
    let cases = [
        "object.l.all(a, object.l.all(b, object.l.all(c, object.l.all(d, a + b + c + d >= 0))))".to_owned(),
        "object.l.map(a, object.l.map(b, object.l)).size() > 0".to_owned(),
        "object.l.exists(a, object.l.exists(b, object.l.exists(c, a / 0 == 1)))".to_owned(),
        "lists.range(9000000000000000000).size()".to_owned(),
        "object.s.replace('', object.s).replace('', object.s).size()".to_owned(),
        "object.l.all(a, object.l.all(b, object == object))".to_owned(),
        "object.l.all(a, object.l.all(b, !object.s.matches('(x+x+)+y')))".to_owned(),
        "object.l.map(a, object.s.split('')).flatten().map(c, object.l).flatten().size()".to_owned(),
        "object.l.all(a, !'x'.matches(string(a)))".to_owned(),
        doubled("object.s"),
        doubled("object.l"),
    ];
    for text in cases {
        assert_eq!(run_for(&text, 50_000), Err("operation cancelled: actual cost limit exceeded".to_owned()), "{text}");
    }
}

#[test]
fn large_patterns_cost_more_than_small_ones() {
    let with_class =
        |class: &str| format!("lists.range(10).all(a, !'-'.matches(r'{class}{{' + string(a + 20) + '}}'))");
    assert_eq!(run_for(&with_class("[a-z]"), 50_000).as_deref(), Ok("true"));
    assert_eq!(run_for(&with_class(r"\pL"), 50_000), Err(dhow_cel::Error::Exceeded.to_string()));
}

#[test]
fn a_repeated_pattern_is_compiled_once() {
    let text = "object.l.all(a, string(a).matches('^[0-9]' + '+$'))";
    assert_eq!(run_for(text, 50_000).as_deref(), Ok("true"));
}

#[test]
fn gathering_many_entries_takes_no_longer_for_each() {
    let text = "lists.range(30000).map(x, x + 1).filter(x, x % 2 == 0).size()";
    assert_eq!(run(text).as_deref(), Ok("15000"));
}

#[test]
fn deep_expressions_are_refused_or_fit_the_stack() {
    let nested = |open: &str, close: &str, count: usize| format!("{}1{}", open.repeat(count), close.repeat(count));
    for (open, close) in [("(", ")"), ("[", "]"), ("[1, ", "].size()"), ("(1 + ", ")"), ("-(", ")"), ("{'a': ", "}.a")]
    {
        assert!(run(&nested(open, close, 100_000)).is_err());
        // Whatever the answer is, the stack of a thread is enough for it.
        for count in [50, 90, 99, 200, 249, 251] {
            let _answer = run(&nested(open, close, count));
        }
    }
    let long = vec!["1"; 240].join(" + ");
    assert_eq!(run(&long).as_deref(), Ok("240"));
    assert!(run(&vec!["1"; 40_000].join(" + ")).is_err());
    assert_eq!(run(&vec!["true"; 10_000].join(" && ")).as_deref(), Ok("true"));
    let folds = |count: usize| format!("{}true{}", "[1].all(x, ".repeat(count), ")".repeat(count));
    assert_eq!(run(&folds(40)).as_deref(), Ok("true"));
    assert!(run(&folds(20_000)).is_err());
}
