//! The API: stores jobs, queues them for the workers, and stores their answers.

mod jobs;
mod queue;

use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};
use serde_json::{Value, json};
use wstd::http::{Body, Error, Request, Response};

/// Larger numbers would keep a worker busy for too long.
const NUMBER_MAX: i64 = 1_000_000_000_000;

type Answer = Result<(StatusCode, Json<Value>), (StatusCode, String)>;

#[wstd::http_server]
async fn main(request: Request<Body>) -> Result<Response<Body>, Error> {
    let router = Router::new().route("/api/jobs", get(list).post(add)).route("/healthz", get("ok\n"));
    wstd_axum::serve(request, router).await
}

async fn list() -> Answer {
    Ok((StatusCode::OK, Json(jobs::latest().map_err(failed)?)))
}

async fn add(text: String) -> Answer {
    let number = text.trim().parse().ok().filter(|number| (2..=NUMBER_MAX).contains(number));
    let number = number.ok_or((StatusCode::BAD_REQUEST, format!("expected a number from 2 to {NUMBER_MAX}\n")))?;
    let id = jobs::add(number).map_err(failed)?;
    queue::submit(id, number).map_err(failed)?;
    Ok((StatusCode::ACCEPTED, Json(json!({"id": id}))))
}

fn failed(reason: String) -> (StatusCode, String) {
    eprintln!("error: {reason}");
    (StatusCode::INTERNAL_SERVER_ERROR, "internal error\n".to_owned())
}
