//! A service in the style of wasmCloud: `run` counts, and the handler reports the count.

use std::sync::atomic::{AtomicU32, Ordering};

use wasip3::clocks::monotonic_clock;
use wasip3::http::types::{ErrorCode, Fields, Request, Response};
use wasip3::{wit_bindgen, wit_future, wit_stream};

static TICKS: AtomicU32 = AtomicU32::new(0);
static REQUESTS: AtomicU32 = AtomicU32::new(0);
/// How a request has asked the loop to end.
static END: AtomicU32 = AtomicU32::new(0);
const RETURN: u32 = 1;
const FAIL: u32 = 2;

struct Service;

wasip3::cli::command::export!(Service);
wasip3::http::service::export!(Service);

impl wasip3::exports::cli::run::Guest for Service {
    async fn run() -> Result<(), ()> {
        loop {
            TICKS.fetch_add(1, Ordering::Relaxed);
            monotonic_clock::wait_for(10_000_000).await;
            match END.load(Ordering::Relaxed) {
                RETURN => return Ok(()),
                FAIL => return Err(()),
                _ => {}
            }
        }
    }
}

impl wasip3::exports::http::handler::Guest for Service {
    async fn handle(request: Request) -> Result<Response, ErrorCode> {
        let requests = REQUESTS.fetch_add(1, Ordering::Relaxed) + 1;
        let text = match request.get_path_with_query().unwrap_or_default().as_str() {
            "/ticks" => TICKS.load(Ordering::Relaxed),
            "/return" => END.swap(RETURN, Ordering::Relaxed),
            "/fail" => END.swap(FAIL, Ordering::Relaxed),
            "/panic" => panic!("as I was told"),
            _ => requests,
        };
        let (mut writer, body) = wit_stream::new();
        let (trailers, no_trailers) = wit_future::new(|| Ok(None));
        wit_bindgen::spawn_local(async move {
            writer.write_all(text.to_string().into_bytes()).await;
            drop((writer, trailers));
        });
        Ok(Response::new(Fields::new(), Some(body), no_trailers).0)
    }
}
