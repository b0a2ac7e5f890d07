//! The application. An instance serves several requests and can end after any of them, so keep
//! only caches in static variables.

use axum::Router;
use axum::body::Bytes;
use axum::extract::Path;
use axum::routing::{get, post};

pub fn router() -> Router {
    Router::new()
        .route("/", get(index))
        .route("/hello/{name}", get(hello))
        .route("/echo", post(echo))
        .route("/healthz", get("ok\n"))
}

async fn index() -> &'static str {
    "Hello from {{name}}!\n"
}

async fn hello(Path(name): Path<String>) -> String {
    let greeting = std::env::var("GREETING").unwrap_or_else(|_| "Hello".into());
    format!("{greeting}, {name}!\n")
}

async fn echo(body: Bytes) -> Bytes {
    body
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::{Body, to_bytes};
    use axum::http::Request;
    use futures_lite::future::block_on;
    use tower::ServiceExt;

    #[test]
    fn greets_by_name() {
        let request = Request::get("/hello/Ada").body(Body::empty()).unwrap();
        let response = block_on(router().oneshot(request)).unwrap();
        assert_eq!(response.status(), 200);
        let body = block_on(to_bytes(response.into_body(), 1024)).unwrap();
        assert_eq!(body, "Hello, Ada!\n");
    }
}
