//! A list of notes in SQLite. The node applies the migrations in `k8s/migrations.yaml`.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use fermyon::spin::sqlite::{Connection, Error, RowResult, Value};
use serde_json::json;

wit_bindgen::generate!({ generate_all });

pub fn router() -> Router {
    Router::new()
        .route("/", get(list).post(add))
        .route("/healthz", get("ok\n"))
}

async fn list() -> Result<Json<Vec<serde_json::Value>>, Error> {
    let notes = open()?.execute("SELECT id, text FROM notes ORDER BY id", &[])?;
    Ok(Json(notes.rows.iter().filter_map(note).collect()))
}

async fn add(text: String) -> Result<Response, Error> {
    if text.trim().is_empty() {
        return Ok((StatusCode::BAD_REQUEST, "the note is empty\n").into_response());
    }
    let statement = "INSERT INTO notes (text) VALUES (?)";
    open()?.execute(statement, &[Value::Text(text)])?;
    Ok(StatusCode::CREATED.into_response())
}

fn open() -> Result<Connection, Error> {
    Connection::open("default")
}

fn note(row: &RowResult) -> Option<serde_json::Value> {
    match row.values.as_slice() {
        [Value::Integer(id), Value::Text(text)] => Some(json!({"id": id, "text": text})),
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
        let values = vec![Value::Integer(7), Value::Text("milk".into())];
        let expected = json!({"id": 7, "text": "milk"});
        assert_eq!(note(&RowResult { values }), Some(expected));
    }
}
