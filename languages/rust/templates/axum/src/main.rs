//! The entry point of the component. The application is in `app.rs`.

mod app;

use wstd::http::{Body, Error, Method, Request, Response};

#[wstd::http_server]
async fn main(request: Request<Body>) -> Result<Response<Body>, Error> {
    let is_head = request.method() == Method::HEAD;
    let mut response = wstd_axum::serve(request, app::router()).await?;
    if is_head {
        // wstd panics if the body is shorter than this header says.
        response.headers_mut().remove("content-length");
    }
    Ok(response)
}
