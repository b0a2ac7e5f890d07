//! Numeric bounds and equality.

use serde_json::Number;

use super::read::whole;
use super::validate::shown;
use super::{Keywords, Node, ValueType};
use crate::Tree;

/// How a fault is told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ErrorWording {
    /// At its field.
    There,
    /// Without a field.
    Plainly,
}

/// Tells each limit that a number breaks.
pub(super) fn check(number: &Number, node: &Node, more: &Keywords, tell: &mut dyn FnMut(ErrorWording, String)) {
    let integer = number.as_i64();
    let value = number.as_f64().unwrap_or(f64::INFINITY);
    let format = more.format.as_deref();
    let is_beyond = match format {
        Some("int32") => integer.or_else(|| whole(number)).is_none_or(|value| i32::try_from(value).is_err()),
        Some("float") => value.abs() > f64::from(f32::MAX),
        _ => node.ty == Some(ValueType::Integer) && integer.or_else(|| whole(number)).is_none(),
    };
    if is_beyond {
        let ty = node.ty.map_or("", ValueType::as_str);
        let format = format.map_or("(default format)".to_owned(), |format| format!("with format {format}"));
        tell(ErrorWording::Plainly, format!("Checked value must be of type {ty} {format}"));
    }
    if let Some(factor) = more.multiple_of.as_ref().and_then(Number::as_f64) {
        let is_multiple = match integer {
            Some(value) if factor >= 1.0 => value % (factor as i64) == 0,
            _ => is_whole(if factor < 1.0 { 1.0 / factor * value } else { value / factor }),
        };
        if !is_multiple {
            tell(ErrorWording::There, format!("should be a multiple of {}", limit(factor, integer)));
        }
    }
    for (bound, sign, words) in [(&more.maximum, 1.0, "less than"), (&more.minimum, -1.0, "greater than")] {
        let Some(bound) = bound else { continue };
        let Some(at) = bound.limit.as_f64() else { continue };
        let beyond = match integer {
            // Whole numbers are compared as such: a double has too few digits for the largest.
            Some(value) => (value as f64 - at) * sign,
            None => (value - at) * sign,
        };
        if beyond > 0.0 || (bound.is_exclusive && beyond == 0.0) {
            let or_equal = if bound.is_exclusive { "" } else { " or equal to" };
            tell(ErrorWording::There, format!("should be {words}{or_equal} {}", limit(at, integer)));
        }
    }
}

/// Limits are told in the type of the number.
fn limit(limit: f64, integer: Option<i64>) -> String {
    if integer.is_some() { (limit as i64).to_string() } else { shown(limit) }
}

fn is_whole(value: f64) -> bool {
    (value - value.round()).abs() < 1e-9 * value.abs().max(1.0)
}

/// Whether two values are the same, whatever way their numbers are written.
pub(super) fn same(a: &Tree, b: &Tree) -> bool {
    match (a, b) {
        (Tree::Number(a), Tree::Number(b)) => a == b || a.as_f64().is_some_and(|a| b.as_f64() == Some(a)),
        (a, b) => a == b,
    }
}
