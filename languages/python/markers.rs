//! Evaluates the environment markers of PEP 508, such as `os_name == "posix"`, as the build's resolver does.

use crate::sources::regex;
use std::cmp::Ordering;

/// The variables of the build. A comparison with any other, such as `extra`, is false.
const ENVIRONMENT: [(&str, &str); 8] = [
    ("implementation_name", "cpython"),
    ("os_name", "posix"),
    ("platform_machine", "x86_64"),
    ("platform_python_implementation", "CPython"),
    ("platform_system", "Linux"),
    ("python_full_version", "3.14.0"),
    ("python_version", "3.14"),
    ("sys_platform", "linux"),
];

/// A longer marker counts as false.
const BYTES_MAX: usize = 4096;

/// An empty marker holds, and an invalid one does not.
pub(super) fn holds(marker: &str) -> bool {
    if marker.trim().is_empty() || marker.len() > BYTES_MAX {
        return marker.trim().is_empty();
    }
    let mut rest = regex(r#"(["'])(and|or) "#).replace_all(marker, "$1 $2 ").into_owned();
    // The innermost parentheses are replaced by their value.
    while let Some((start, end)) = rest.find(')').and_then(|end| Some((rest[..end].rfind('(')?, end))) {
        let value = if without_parentheses(&rest[start + 1..end]) { " true " } else { " false " };
        rest.replace_range(start..=end, value);
    }
    without_parentheses(&rest)
}

fn without_parentheses(marker: &str) -> bool {
    let term = |term: &str| term.trim() == "true" || compare(term) == Some(true);
    marker.split(" or ").any(|terms| terms.split(" and ").all(term))
}

fn compare(term: &str) -> Option<bool> {
    let operators = [" not in ", " in ", "==", "!=", "<=", ">=", "<", ">"];
    let (operator, (left, right)) = operators.into_iter().find_map(|it| Some((it, term.split_once(it)?)))?;
    let left = value(left)?;
    let right = value(right)?;
    let is_equal = right.strip_suffix('*').map_or(left == right, |prefix| format!("{left}.").starts_with(prefix));
    let order = || numbers(left).zip(numbers(right)).map(|(left, right)| left.cmp(&right));
    Some(match operator {
        " in " => right.contains(left),
        " not in " => !right.contains(left),
        "==" => is_equal,
        "!=" => !is_equal,
        "<" => order()? == Ordering::Less,
        ">" => order()? == Ordering::Greater,
        "<=" => order()? != Ordering::Greater,
        _ => order()? != Ordering::Less,
    })
}

fn value(operand: &str) -> Option<&str> {
    let operand = operand.trim();
    let variable = || ENVIRONMENT.iter().find(|(name, _)| *name == operand).map(|(_, value)| *value);
    operand.strip_prefix(['"', '\'']).and_then(|it| it.strip_suffix(['"', '\''])).or_else(variable)
}

fn numbers(version: &str) -> Option<Vec<u32>> {
    version.split('.').chain(["0", "0"]).take(3).map(|number| number.parse().ok()).collect()
}
