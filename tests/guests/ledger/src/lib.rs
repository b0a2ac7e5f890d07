//! A handler that keeps rows in SQLite, for the fault tests and benchmarks of volumes.
//!
//! - `/append/N` commits row N, and `/rows` lists all rows. `/check` returns the result of `PRAGMA integrity_check`.
//! - `/fill/MIB` adds that much filler.
//! - `/readings/N` commits N rows of 50 bytes one by one, and `/relaxed/N` does so with `synchronous = NORMAL`.
//! - `/commits/MS` and `/reads/MS` repeat one statement for that time, and return the rate per second.

extern crate spin5 as spin_sdk;

use spin_sdk::http::{Request, Response};
use spin_sdk::sqlite::{Connection, Error, Value};
use std::time::{Duration, Instant};

const TABLES: [&str; 2] = [
    "CREATE TABLE IF NOT EXISTS rows (id INTEGER PRIMARY KEY, data BLOB)",
    "CREATE TABLE IF NOT EXISTS filler (data BLOB)",
];

#[spin_sdk::http_component]
fn handle(request: Request) -> Response {
    let mut parts = request.path().split('/').skip(1);
    let (verb, number) = (parts.next().unwrap_or_default(), parts.next().and_then(|text| text.parse().ok()));
    match run(verb, number.unwrap_or_default()) {
        Ok(text) => Response::new(200, text),
        Err(error) => Response::new(500, error.to_string()),
    }
}

fn run(verb: &str, number: u32) -> Result<String, Error> {
    let connection = Connection::open_default()?;
    let text = |sql: &str, parameters: &[Value]| {
        let result = connection.execute(sql, parameters)?;
        Ok(result.rows.first().and_then(|row| row.get::<&str>(0)).unwrap_or_default().to_owned())
    };
    let rate = |sql: &str| {
        let (began, mut count) = (Instant::now(), 0u32);
        while began.elapsed() < Duration::from_millis(number.into()) {
            count += 1;
            text(sql, &[Value::Integer(count.into())])?;
        }
        Ok(format!("{:.0}", f64::from(count) / began.elapsed().as_secs_f64()))
    };
    for table in TABLES {
        text(table, &[])?;
    }
    let parameter = [Value::Integer(number.into())];
    match verb {
        "append" => text("INSERT OR REPLACE INTO rows VALUES (?, randomblob(1000))", &parameter),
        "rows" => text("SELECT group_concat(id, ' ') FROM rows", &[]),
        "check" => text("PRAGMA integrity_check", &[]),
        "fill" => {
            (0..number).try_fold(String::new(), |_, _| text("INSERT INTO filler VALUES (randomblob(1048576))", &[]))
        }
        "readings" | "relaxed" => {
            text(if verb == "relaxed" { "PRAGMA synchronous = NORMAL" } else { "SELECT 1" }, &[])?;
            (0..number).try_fold(String::new(), |_, _| text("INSERT INTO filler VALUES (randomblob(50))", &[]))
        }
        "commits" => rate("INSERT OR REPLACE INTO rows VALUES (? % 1000, randomblob(100))"),
        "reads" => rate("SELECT data FROM rows WHERE id = ? % 100"),
        _ => Err(Error::Io(format!("there is no path /{verb}"))),
    }
}
