//! `'%s has %d'.format([…])`

use super::standard::to_text;
use crate::budget::Budget;
use crate::types::Type;
use crate::value::{List, Value};
use crate::{Error, failed};
use dhow_types::ColdSort as _;

/// More decimals are refused.
const PRECISION_MAX: usize = 1000;

/// A clause of a format, such as `%.2f`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Clause {
    /// `s`, `d`, `f`, `e`, `b`, `o`, `x` or `X`
    letter: char,
    decimals: usize,
}

/// Goes through a format: `show` writes the argument of each clause. Says how many there are.
pub(crate) fn clauses(
    format: &str,
    count: usize,
    out: &mut String,
    mut show: impl FnMut(usize, Clause, &mut String) -> Result<(), Error>,
) -> Result<usize, Error> {
    let mut rest = format;
    let mut index = 0;
    while let Some(begin) = rest.find('%') {
        out.push_str(&rest[..begin]);
        rest = &rest[begin + 1..];
        if let Some(behind) = rest.strip_prefix('%') {
            out.push('%');
            rest = behind;
            continue;
        }
        if index >= count {
            return Err(failed(format!("index {index} out of range")));
        }
        let (clause, behind) = clause(rest)?;
        show(index, clause, out)?;
        (rest, index) = (behind, index + 1);
    }
    out.push_str(rest);
    Ok(index)
}

fn clause(text: &str) -> Result<(Clause, &str), Error> {
    let wrong = |why: String| Err(failed(format!("could not parse formatting clause: {why}")));
    let (decimals, rest) = match text.strip_prefix('.') {
        None => (6, text),
        Some(digits) => {
            let end = digits.find(|c: char| !c.is_ascii_digit()).unwrap_or(digits.len());
            match digits[..end].parse() {
                Ok(decimals) if decimals <= PRECISION_MAX => (decimals, &digits[end..]),
                _ => return wrong("error while parsing precision".to_owned()),
            }
        }
    };
    match rest.chars().next() {
        None => Err(failed("unexpected end of string")),
        Some(letter @ ('s' | 'd' | 'f' | 'e' | 'b' | 'o' | 'x' | 'X')) => Ok((Clause { letter, decimals }, &rest[1..])),
        Some(other) => wrong(format!("unrecognized formatting clause \"{other}\"")),
    }
}

impl Clause {
    /// Refuses a type that the clause cannot show.
    pub(crate) fn check(self, ty: &Type) -> Result<(), Error> {
        let (fits, rule) = match self.letter {
            's' => (
                !matches!(ty, Type::Opaque(_) | Type::Object(_) | Type::Optional(_)),
                "string clause can only be used on strings, bools, bytes, ints, doubles, maps, lists, types, durations, \
                 and timestamps",
            ),
            'd' => (matches!(ty, Type::Int | Type::Uint), "decimal clause can only be used on integers"),
            'f' => (matches!(ty, Type::Double | Type::String), "fixed-point clause can only be used on doubles"),
            'e' => (matches!(ty, Type::Double | Type::String), "scientific clause can only be used on doubles"),
            'b' => (
                matches!(ty, Type::Int | Type::Uint | Type::Bool),
                "only integers and bools can be formatted as binary",
            ),
            'o' => (matches!(ty, Type::Int | Type::Uint), "octal clause can only be used on integers"),
            _ => (
                matches!(ty, Type::Int | Type::Uint | Type::String | Type::Bytes),
                "only integers, byte buffers, and strings can be formatted as hex",
            ),
        };
        if fits || ty.is_dyn() { Ok(()) } else { Err(self.refuse(rule, ty)) }
    }

    fn refuse(self, rule: &str, ty: &Type) -> Error {
        failed(format!("error during formatting: {rule}, was given {}", ty.name()))
    }

    fn show(self, value: &Value<'_>, budget: &mut Budget, out: &mut String) -> Result<(), Error> {
        self.check(&value.ty())?;
        let whole = match value {
            Value::Int(int) => Some((if *int < 0 { "-" } else { "" }, int.unsigned_abs())),
            Value::Uint(uint) => Some(("", *uint)),
            Value::Bool(truth) => Some(("", u64::from(*truth))),
            _ => None,
        };
        let text = match (self.letter, whole) {
            ('s', _) => return show(value, Nested::No, budget, out),
            ('d', Some((sign, number))) => format!("{sign}{number}"),
            ('b', Some((sign, number))) => format!("{sign}{number:b}"),
            ('o', Some((sign, number))) => format!("{sign}{number:o}"),
            ('x', Some((sign, number))) => format!("{sign}{number:x}"),
            ('X', Some((sign, number))) => format!("{sign}{number:X}"),
            ('x' | 'X', None) => {
                let bytes = match value {
                    Value::String(text) => text.as_bytes(),
                    Value::Bytes(bytes) => bytes,
                    _ => &[],
                };
                budget.text(bytes.len() * 2)?;
                let hex = hex::encode(bytes);
                if self.letter == 'X' { hex.to_ascii_uppercase() } else { hex }
            }
            _ => {
                let number = match value {
                    Value::Double(number) => Some(*number),
                    Value::String(text) => match &**text {
                        "NaN" => Some(f64::NAN),
                        "Infinity" => Some(f64::INFINITY),
                        "-Infinity" => Some(f64::NEG_INFINITY),
                        _ => None,
                    },
                    _ => None,
                };
                let Some(number) = number else {
                    return Err(self.refuse("fixed-point clause can only be used on doubles", &value.ty()));
                };
                if self.letter == 'f' { grouped(number, self.decimals) } else { scientific(number) }
            }
        };
        out.push_str(&text);
        Ok(())
    }
}

/// What `format` gives.
pub(super) fn format<'a>(format: &str, args: &List<'a>, budget: &mut Budget) -> Result<Value<'a>, Error> {
    budget.text(format.len())?;
    let mut out = String::with_capacity(format.len());
    clauses(format, args.len(), &mut out, |index, clause, out| clause.show(&args.get(index)?, budget, out))?;
    Ok(Value::made(out))
}

fn special(number: f64) -> Option<String> {
    if number.is_nan() {
        return Some("NaN".to_owned());
    }
    number.is_infinite().then(|| if number > 0.0 { "∞" } else { "-∞" }.to_owned())
}

/// A number as Americans write it: `12,345.68`.
fn grouped(number: f64, decimals: usize) -> String {
    if let Some(special) = special(number) {
        return special;
    }
    let plain = format!("{:.decimals$}", number.abs());
    let (whole, fraction) = plain.split_once('.').unwrap_or((&plain, ""));
    let mut out = String::from(if number < 0.0 { "-" } else { "" });
    for (index, digit) in whole.chars().enumerate() {
        if index > 0 && (whole.len() - index) % 3 == 0 {
            out.push(',');
        }
        out.push(digit);
    }
    if decimals > 0 {
        out.push('.');
        out.push_str(fraction);
    }
    out
}

/// `1.234568×10⁰⁶`
fn scientific(number: f64) -> String {
    if let Some(special) = special(number) {
        return special;
    }
    let plain = format!("{number:.6e}");
    let Some((digits, exponent)) = plain.split_once('e') else { return plain };
    let (sign, exponent) = match exponent.strip_prefix('-') {
        Some(exponent) => ("⁻", exponent),
        None => ("", exponent),
    };
    let raised = |digit: char| digit.to_digit(10).and_then(|digit| "⁰¹²³⁴⁵⁶⁷⁸⁹".chars().nth(digit as usize));
    let exponent: String = format!("{exponent:0>2}").chars().filter_map(raised).collect();
    format!("{digits}×10{sign}{exponent}")
}

/// Whether a value stands in a list or map, where text has quotes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Nested {
    No,
    Yes,
}

fn show(value: &Value<'_>, nested: Nested, budget: &mut Budget, out: &mut String) -> Result<(), Error> {
    budget.work(1)?;
    match value {
        Value::Null => out.push_str("null"),
        Value::List(list) => {
            out.push('[');
            for (index, item) in list.items().enumerate() {
                if index > 0 {
                    out.push_str(", ");
                }
                show(&item?, Nested::Yes, budget, out)?;
            }
            out.push(']');
        }
        Value::Map(map) => {
            let mut entries = Vec::new();
            for key in map.keys() {
                let mut shown = String::new();
                let mut text = String::new();
                show(&key.value(), Nested::Yes, budget, &mut shown)?;
                if let Some(value) = map.get(&key)? {
                    show(&value, Nested::Yes, budget, &mut text)?;
                }
                entries.push((shown, text));
            }
            entries.cold_sort();
            let entries: Vec<String> = entries.into_iter().map(|(key, value)| format!("{key}:{value}")).collect();
            out.push_str(&format!("{{{}}}", entries.join(", ")));
        }
        _ if nested == Nested::No => {
            let text = to_text(value, budget)?;
            budget.text(text.as_str().map_or(0, str::len))?;
            out.push_str(text.as_str().unwrap_or_default());
        }
        Value::String(text) => out.push_str(&quote(text)),
        Value::Bytes(bytes) => out.push_str(&format!("b{}", quote(&String::from_utf8_lossy(bytes)))),
        Value::Double(number) => out.push_str(&format!("{number:.6}")),
        Value::Timestamp(moment) => out.push_str(&format!("timestamp(\"{moment}\")")),
        Value::Duration(_) => out.push_str(&format!("duration(\"{value}\")")),
        _ => out.push_str(to_text(value, budget)?.as_str().unwrap_or_default()),
    }
    Ok(())
}

/// Text in quotes.
pub(super) fn quote(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push('"');
    for c in text.chars() {
        match c {
            '\u{7}' => out.push_str("\\a"),
            '\u{8}' => out.push_str("\\b"),
            '\u{c}' => out.push_str("\\f"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\u{b}' => out.push_str("\\v"),
            '\\' => out.push_str("\\\\"),
            '"' => out.push_str("\\\""),
            _ => out.push(c),
        }
    }
    out.push('"');
    out
}
