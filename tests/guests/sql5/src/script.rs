//! What both SQL guests share. A request's path names an interface, and each line of its body is `VERB STATEMENT`:
//!
//! * `query` prints the rows, `columns` the columns, `count` the number of rows, and `execute` the outcome.
//! * `with` is `query`, and `execute-with` is `execute`, with the last row that was read as the parameters.
//!
//! The address is the header `address`, or else `DATABASE_URL`. The response has one line for each line of the request.

use std::fmt::Debug;

pub fn steps(script: &str) -> impl Iterator<Item = (&str, &str)> {
    script.lines().filter_map(|line| line.trim().split_once(' '))
}

pub fn address(header: Option<&str>) -> String {
    header.map_or_else(|| std::env::var("DATABASE_URL").unwrap_or_default(), str::to_owned)
}

pub fn show(value: impl Debug) -> String {
    format!("{value:?}")
}

pub fn show_rows<V: Debug>(verb: &str, columns: impl Debug, rows: &[Vec<V>]) -> String {
    match verb {
        "columns" => show(columns),
        "count" => show(rows.len()),
        _ => show(rows),
    }
}

/// Turns a row into parameters, for the verbs that take them. `$types` is a module with Spin's types.
macro_rules! parameters {
    ($verb:expr, $row:expr, $types:ident, [$($case:ident),*]) => {
        $row.iter().filter(|_| $verb.ends_with("with")).cloned().map(|value| match value {
            $($types::DbValue::$case(value) => $types::ParameterValue::$case(value),)*
            _ => $types::ParameterValue::DbNull,
        }).collect::<Vec<_>>()
    };
}
