//! A handler that runs SQL through the blocking interfaces; see `script.rs`. Without a path it makes one query.

extern crate spin5 as spin_sdk;

#[macro_use]
mod script;

use script::{show, show_rows, steps};
use spin_sdk::http::{Request, Response};
use spin_sdk::{mysql, pg, pg3, pg4};

mod unversioned {
    spin5::wit_bindgen::generate!({ path: "src/unversioned.wit", runtime_path: "::spin5::wit_bindgen::rt" });
}

mod cloud {
    spin5::wit_bindgen::generate!({ path: "src/wasmcloud.wit", runtime_path: "::spin5::wit_bindgen::rt" });
}

/// Runs a script with two functions that take a statement and its parameters.
macro_rules! run {
    ($script:expr, $types:ident, $cases:tt, $query:expr, $execute:expr) => {{
        let mut last: Vec<$types::DbValue> = Vec::new();
        let step = |(verb, sql): (&str, &str)| {
            let parameters = parameters!(verb, last, $types, $cases);
            if verb.starts_with("execute") {
                return $execute(sql, &parameters[..]).map_or_else(show, show);
            }
            $query(sql, &parameters[..]).map_or_else(show, |mut set: $types::RowSet| {
                let shown = show_rows(verb, &set.columns, &set.rows);
                last = set.rows.pop().unwrap_or_default();
                shown
            })
        };
        steps($script).map(step).collect::<Vec<_>>().join("\n")
    }};
    ($script:expr, $types:ident, $cases:tt, $connection:expr) => {{
        let connection = $connection.map_err(show)?;
        run!($script, $types, $cases, |sql, values| connection.query(sql, values), |sql, values| connection
            .execute(sql, values))
    }};
}

#[spin_sdk::http_component]
fn handle(request: Request) -> Response {
    let address = script::address(request.header("address").and_then(|value| value.as_str()));
    match run(request.path(), &address, &String::from_utf8_lossy(request.body())) {
        Ok(output) => Response::new(200, output),
        Err(error) => Response::new(500, error),
    }
}

fn run(path: &str, address: &str, script: &str) -> Result<String, String> {
    use unversioned::fermyon::spin::{mysql as old_mysql, postgres as old_pg, rdbms_types as old};
    Ok(match path {
        "/pg1" => run!(script, old, [Int32], |sql, values| old_pg::query(address, sql, values), |sql, values| {
            old_pg::execute(address, sql, values)
        }),
        "/mysql1" => run!(script, old, [Int32], |sql, values| old_mysql::query(address, sql, values), |sql, values| {
            old_mysql::execute(address, sql, values)
        }),
        "/pg2" => run!(script, pg, [Boolean, Int16, Int32, Int64, Floating32, Floating64, Str, Binary], {
            pg::Connection::open(address)
        }),
        "/pg3" => run!(
            script,
            pg3,
            [Boolean, Int16, Int32, Int64, Floating32, Floating64, Str, Binary, Date, Time, Datetime],
            pg3::Connection::open(address)
        ),
        "/pg4" => run!(script, pg4, [Int32, Str, Uuid, Decimal], pg4::Connection::open(address)),
        "/mysql2" => run!(
            script,
            mysql,
            [Int8, Int16, Int32, Int64, Uint8, Uint16, Uint32, Uint64, Floating32, Floating64, Str, Binary],
            mysql::Connection::open(address)
        ),
        "/wasmcloud1" => wasmcloud(script),
        // Parameters that no query returns.
        "/pg-parameters" => {
            let parameters = [pg3::ParameterValue::Int8(65), pg3::ParameterValue::Timestamp(86_401)];
            let set = pg3::Connection::open(address).map_err(show)?.query(script, &parameters).map_err(show)?;
            let unsigned =
                pg::Connection::open(address).map_err(show)?.execute(script, &[pg::ParameterValue::Uint8(1)]);
            show((set.rows, unsigned))
        }
        _ => {
            let connection = pg4::Connection::open(address).map_err(show)?;
            show(connection.query("SELECT $1::int4 + 1", &[pg4::ParameterValue::Int32(41)]).map_err(show)?.rows)
        }
    })
}

/// This interface also has the verbs `batch`, and `token` for a prepared statement.
fn wasmcloud(script: &str) -> String {
    use cloud::wasmcloud::postgres::{prepared, query};
    let mut last = Vec::new();
    let step = |(verb, sql): (&str, &str)| {
        let parameters = if verb.ends_with("with") { last.clone() } else { Vec::new() };
        match verb {
            "batch" => query::query_batch(sql).map_or_else(show, show),
            "token" => prepared::exec(sql, &[]).map_or_else(show, show),
            "execute" | "execute-with" => prepared::prepare(sql)
                .map_or_else(show, |token| prepared::exec(&token, &parameters).map_or_else(show, show)),
            _ => query::query(sql, &parameters).map_or_else(show, |rows| {
                let names: Vec<_> = rows.iter().take(1).flatten().map(|entry| entry.column_name.clone()).collect();
                let mut rows: Vec<Vec<_>> =
                    rows.into_iter().map(|row| row.into_iter().map(|entry| entry.value).collect()).collect();
                let shown = show_rows(verb, names, &rows);
                last = rows.pop().unwrap_or_default();
                shown
            }),
        }
    };
    steps(script).map(step).collect::<Vec<_>>().join("\n")
}
