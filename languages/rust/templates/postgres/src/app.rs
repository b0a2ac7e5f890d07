//! A list of notes in PostgreSQL. The node pools the connections and does the TLS.

#![allow(clippy::result_large_err, reason = "the interface defines the error")]

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use include_dir::{Dir, include_dir};
use serde_json::json;
use spin::postgres::postgres::{Connection, DbValue, Error, ParameterValue, Row};
use std::sync::atomic::{AtomicBool, Ordering};

wit_bindgen::generate!({ generate_all });

static MIGRATIONS: Dir = include_dir!("$CARGO_MANIFEST_DIR/migrations");
static IS_MIGRATED: AtomicBool = AtomicBool::new(false);

pub fn router() -> Router {
    Router::new()
        .route("/", get(list).post(add))
        .route("/healthz", get("ok\n"))
}

async fn list() -> Result<Json<Vec<serde_json::Value>>, Error> {
    let notes = open()?.query("SELECT id, text FROM notes ORDER BY id", &[])?;
    Ok(Json(notes.rows.iter().filter_map(note).collect()))
}

async fn add(text: String) -> Result<Response, Error> {
    if text.trim().is_empty() {
        return Ok((StatusCode::BAD_REQUEST, "the note is empty\n").into_response());
    }
    let statement = "INSERT INTO notes (text) VALUES ($1)";
    open()?.execute(statement, &[ParameterValue::Str(text)])?;
    Ok(StatusCode::CREATED.into_response())
}

fn open() -> Result<Connection, Error> {
    let url = std::env::var("DATABASE_URL")
        .map_err(|_| Error::ConnectionFailed("DATABASE_URL is not set".into()))?;
    let connection = Connection::open(&url)?;
    if !IS_MIGRATED.load(Ordering::Relaxed) {
        connection.execute(&migration_script(), &[])?;
        IS_MIGRATED.store(true, Ordering::Relaxed);
    }
    Ok(connection)
}

/// One statement that applies the new migrations in the order of their names, or none of them.
fn migration_script() -> String {
    let mut files: Vec<_> = MIGRATIONS.files().collect();
    files.retain(|file| file.path().extension().is_some_and(|it| it == "sql"));
    files.sort_by_key(|file| file.path());
    let mut script = "DO $all$ BEGIN
        PERFORM pg_advisory_xact_lock(hashtext('schema_migrations'));
        CREATE TABLE IF NOT EXISTS schema_migrations (name text PRIMARY KEY);"
        .to_owned();
    for file in files {
        let name = file.path().display();
        let sql = file.contents_utf8().expect("migrations are UTF-8");
        script += &format!(
            "INSERT INTO schema_migrations VALUES ($name${name}$name$) ON CONFLICT DO NOTHING;
            IF FOUND THEN EXECUTE $migration${sql}$migration$; END IF;"
        );
    }
    script + "END $all$"
}

fn note(row: &Row) -> Option<serde_json::Value> {
    match row.as_slice() {
        [DbValue::Int32(id), DbValue::Str(text)] => Some(json!({"id": id, "text": text})),
        _ => None,
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        eprintln!("database error: {self}");
        StatusCode::INTERNAL_SERVER_ERROR.into_response()
    }
}

// The database exists only in a cluster, so these tests do not reach it.
#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::Body;
    use axum::http::Request;
    use futures_lite::future::block_on;
    use tower::ServiceExt;

    #[test]
    fn refuses_an_empty_note() {
        let request = Request::post("/").body(Body::from(" ")).unwrap();
        let response = block_on(router().oneshot(request)).unwrap();
        assert_eq!(response.status(), StatusCode::BAD_REQUEST);
    }

    #[test]
    fn converts_a_row() {
        let values = vec![DbValue::Int32(7), DbValue::Str("milk".into())];
        let expected = json!({"id": 7, "text": "milk"});
        assert_eq!(note(&values), Some(expected));
    }
}
