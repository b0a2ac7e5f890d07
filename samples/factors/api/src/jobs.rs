//! The table of jobs, in the SQLite database of the volume `default`.

use fermyon::spin::sqlite::{Connection, RowResult, Value};
use serde_json::json;

wit_bindgen::generate!({ path: "sqlite.wit" });

const SCHEMA: &str = "CREATE TABLE IF NOT EXISTS jobs (id INTEGER PRIMARY KEY, number INTEGER NOT NULL, factors TEXT)";

/// Stores a job without a result, and returns its ID.
pub fn add(number: i64) -> Result<i64, String> {
    let rows = execute("INSERT INTO jobs (number) VALUES (?) RETURNING id", &[Value::Integer(number)])?;
    match rows.first().map(|row| row.values.as_slice()) {
        Some([Value::Integer(id)]) => Ok(*id),
        _ => Err("the new job has no ID".to_owned()),
    }
}

/// Stores the result of a job.
pub fn finish(id: i64, factors: String) -> Result<(), String> {
    execute("UPDATE jobs SET factors = ? WHERE id = ?", &[Value::Text(factors), Value::Integer(id)]).map(drop)
}

/// Returns the most recent jobs.
pub fn latest() -> Result<serde_json::Value, String> {
    let rows = execute("SELECT id, number, factors FROM jobs ORDER BY id DESC LIMIT 20", &[])?;
    let field = |value: &Value| match value {
        Value::Integer(number) => json!(number),
        Value::Text(text) => json!(text),
        _ => json!(null),
    };
    let job = |row: &RowResult| ["id", "number", "factors"].into_iter().zip(row.values.iter().map(field)).collect();
    Ok(serde_json::Value::Array(rows.iter().map(job).collect()))
}

fn execute(statement: &str, parameters: &[Value]) -> Result<Vec<RowResult>, String> {
    let result = Connection::open("default").and_then(|connection| {
        connection.execute(SCHEMA, &[])?;
        connection.execute(statement, parameters)
    });
    result.map(|result| result.rows).map_err(|error| error.to_string())
}
