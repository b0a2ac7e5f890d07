//! A handler that runs SQL through the async interfaces; see `sql5`'s `script.rs`.
//!
//! It has two more verbs: `first` reads one row and drops the stream, and `keep` leaves a stream open and unread.

extern crate spin7 as spin_sdk;

#[macro_use]
#[path = "../../sql5/src/script.rs"]
mod script;

use script::{show, show_rows, steps};
use spin_sdk::http::body::IncomingBodyExt;
use spin_sdk::http::{IntoResponse, Request};
use spin_sdk::{mysql, pg};

mod cloud {
    spin7::wit_bindgen::generate!({
        path: ["../sql5/src/wasmcloud.wit", "src/wasmcloud.wit"],
        world: "wasmcloud:postgres/concurrent@0.2.0",
        runtime_path: "::spin7::wit_bindgen::rt",
        generate_all,
    });
}

/// Runs a script. `$query` yields the columns, the stream of rows and the outcome.
macro_rules! run {
    ($script:expr, |$verb:ident, $sql:ident, $last:ident: $value:ty| $query:expr, $execute:expr) => {{
        let (mut output, mut kept) = (Vec::new(), Vec::new());
        let mut $last: Vec<$value> = Vec::new();
        for ($verb, $sql) in steps($script) {
            if $verb.starts_with("execute") || $verb == "batch" {
                output.push($execute);
                continue;
            }
            output.push(match $query {
                Err(error) => show(error),
                Ok(started) if $verb == "keep" => {
                    kept.push(started);
                    "kept".to_owned()
                }
                Ok((columns, mut stream, outcome)) => {
                    let (mut rows, mut count) = (Vec::new(), 0);
                    while let Some(row) = stream.next().await {
                        count += 1;
                        if $verb != "count" {
                            rows.push(row);
                        }
                        if $verb == "first" {
                            break;
                        }
                    }
                    drop(stream);
                    let shown = if $verb == "count" { show(count) } else { show_rows($verb, columns, &rows) };
                    $last = rows.pop().unwrap_or_default();
                    outcome.await.map_or_else(|error| format!("{shown} then {error:?}"), |()| shown.clone())
                }
            });
        }
        output.join("\n")
    }};
}

#[spin_sdk::http_service]
async fn handle(request: Request) -> impl IntoResponse {
    let header = |name: &str| Some(request.headers().get(name)?.to_str().ok()?.to_owned());
    let (address, ca) = (script::address(header("address").as_deref()), header("ca"));
    let path = request.uri().path().to_owned();
    let script = request.into_body().bytes().await.expect("a body");
    run(&path, address, ca, &String::from_utf8_lossy(&script)).await.unwrap_or_else(|error| error)
}

async fn run(path: &str, address: String, ca: Option<String>, script: &str) -> Result<String, String> {
    Ok(match path {
        "/pg42" => {
            let connection = match ca {
                None => pg::Connection::open(address).await,
                Some(file) => {
                    let options = pg::OpenOptions { ca_root: Some(pg::Certificate::FilePath(file)) };
                    pg::Connection::open_with_options(address, options).await
                }
            };
            let connection = connection.map_err(show)?;
            let parameters = |verb: &str, last: &[pg::DbValue]| {
                parameters!(
                    verb,
                    last,
                    pg,
                    [
                        Boolean,
                        Int16,
                        Int32,
                        Int64,
                        Floating32,
                        Floating64,
                        Str,
                        Binary,
                        Date,
                        Time,
                        Datetime,
                        Uuid,
                        Jsonb,
                        Decimal,
                        RangeInt32,
                        RangeInt64,
                        RangeDecimal,
                        ArrayInt32,
                        ArrayInt64,
                        ArrayDecimal,
                        ArrayStr,
                        Interval
                    ]
                )
            };
            run!(
                script,
                |verb, sql, last: pg::DbValue| connection
                    .query(sql, parameters(verb, &last))
                    .await
                    .map(|q| q.into_inner()),
                connection.execute(sql, parameters(verb, &last)).await.map_or_else(show, show)
            )
        }
        "/mysql3" => {
            let connection = mysql::Connection::open(address).await.map_err(show)?;
            let parameters = |verb: &str, last: &[mysql::DbValue]| {
                parameters!(
                    verb,
                    last,
                    mysql,
                    [Int8, Int16, Int32, Int64, Uint8, Uint16, Uint32, Uint64, Floating32, Floating64, Str, Binary]
                )
            };
            run!(
                script,
                |verb, sql, last: mysql::DbValue| connection
                    .query(sql, parameters(verb, &last))
                    .await
                    .map(|q| q.into_inner()),
                connection.execute(sql, parameters(verb, &last)).await.map_or_else(show, show)
            )
        }
        _ => {
            use cloud::wasmcloud::postgres0_2_0::{prepared, query};
            let parameters =
                |verb: &str, last: &[query::PgValue]| if verb.ends_with("with") { last.to_vec() } else { Vec::new() };
            run!(
                script,
                |verb, sql, last: query::PgValue| query::query(sql.to_owned(), parameters(verb, &last)).await,
                if verb == "batch" {
                    query::query_batch(sql.to_owned()).await.map_or_else(show, show)
                } else {
                    match prepared::prepare(sql.to_owned()).await {
                        Ok(token) => prepared::exec(token, parameters(verb, &last)).await.map_or_else(show, show),
                        Err(error) => show(error),
                    }
                }
            )
        }
    })
}
