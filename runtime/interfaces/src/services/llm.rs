//! Spin's `llm` interface, served by the OpenAI-compatible endpoint that the container's environment names.

mod openai;

use std::time::Duration;

use dhow_host::{Charge, Grant, Guest, Wasi};
use http::{HeaderValue, Request, header};
use http_body_util::{BodyExt, Full};
use tokio::sync::Semaphore;
use wasmtime::StoreContextMut;
use wasmtime::component::{ComponentType, Lift, Linker, Lower};

use crate::row::Row;
use crate::stores::blocking;
use openai::Endpoint;

/// Both versions have the same functions and types.
const INTERFACES: &[&str] = &["fermyon:spin/llm", "fermyon:spin/llm@2.0.0"];

pub(crate) const ROWS: &[Row] = &[Row { names: INTERFACES, wasi: Wasi::P2, add_to_linker }];

/// Maximum size of a prompt, or of all texts to embed: about a million tokens. A larger one is invalid input.
const INPUT_BYTES_MAX: usize = 4 << 20;
/// Maximum number of texts to embed in one call, as in OpenAI's API.
const TEXTS_MAX: usize = 2048;
/// Maximum size of a response: about 500 embeddings of 1,536 dimensions. A larger one fails the call.
const RESPONSE_BYTES_MAX: usize = 16 << 20;
/// Maximum number of concurrent calls of a container, which bounds the memory for responses. Further calls wait.
const CALLS_MAX: usize = 16;
/// The time limit for a call, including that wait. A model that runs on a CPU can take minutes.
const CALL_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Clone, ComponentType, Copy, Lift)]
#[component(record)]
#[allow(dead_code, reason = "the endpoint has no counterpart of two fields")]
struct Params {
    #[component(name = "max-tokens")]
    max_tokens: u32,
    #[component(name = "repeat-penalty")]
    repeat_penalty: f32,
    #[component(name = "repeat-penalty-last-n-token-count")]
    repeat_penalty_window: u32,
    temperature: f32,
    #[component(name = "top-k")]
    top_k: u32,
    #[component(name = "top-p")]
    top_p: f32,
}

#[derive(ComponentType, Debug, Lower, PartialEq)]
#[component(variant)]
enum Error {
    #[component(name = "model-not-supported")]
    ModelNotSupported,
    #[component(name = "runtime-error")]
    Runtime(String),
    #[component(name = "invalid-input")]
    InvalidInput(String),
}

#[derive(ComponentType, Debug, Lower, PartialEq)]
#[component(record)]
struct Inference {
    text: String,
    usage: InferenceUsage,
}

#[derive(ComponentType, Debug, Lower, PartialEq)]
#[component(record)]
struct InferenceUsage {
    #[component(name = "prompt-token-count")]
    prompt_tokens: u32,
    #[component(name = "generated-token-count")]
    generated_tokens: u32,
}

#[derive(ComponentType, Debug, Lower, PartialEq)]
#[component(record)]
struct Embeddings {
    embeddings: Vec<Vec<f32>>,
    usage: EmbeddingsUsage,
}

#[derive(ComponentType, Debug, Lower, PartialEq)]
#[component(record)]
struct EmbeddingsUsage {
    #[component(name = "prompt-token-count")]
    prompt_tokens: u32,
}

/// The permits for a container's calls.
struct Calls(Semaphore);

fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    for interface in INTERFACES {
        let mut l = linker.instance(interface)?;
        l.func_wrap_async(
            "infer",
            |mut store: StoreContextMut<'_, Guest>, (model, prompt, params): (String, String, Option<Params>)| {
                Box::new(async move { Ok((infer(store.data_mut(), &model, prompt, params).await,)) })
            },
        )?;
        l.func_wrap_async(
            "generate-embeddings",
            |mut store: StoreContextMut<'_, Guest>, (model, texts): (String, Vec<String>)| {
                Box::new(async move { Ok((embed(store.data_mut(), &model, texts).await,)) })
            },
        )?;
    }
    Ok(())
}

async fn infer(guest: &mut Guest, model: &str, prompt: String, params: Option<Params>) -> Result<Inference, Error> {
    let endpoint = admit(guest, model, prompt.len())?;
    let body = openai::chat_request(endpoint.model(model), prompt, params);
    let response = post(guest, &endpoint, "chat/completions", body).await?;
    blocking(move || openai::inference(&response)).await
}

async fn embed(guest: &mut Guest, model: &str, texts: Vec<String>) -> Result<Embeddings, Error> {
    let endpoint = admit(guest, model, texts.iter().map(String::len).sum())?;
    let count = texts.len();
    if count > TEXTS_MAX {
        return Err(Error::InvalidInput(format!("{count} texts exceed the limit of {TEXTS_MAX} for one call")));
    }
    let body = openai::embeddings_request(endpoint.model(model), texts);
    let response = post(guest, &endpoint, "embeddings", body).await?;
    blocking(move || openai::embeddings(&response, count)).await
}

/// Checks a call against the grants and limits, and returns where to send it.
fn admit(guest: &Guest, model: &str, input_bytes: usize) -> Result<Endpoint, Error> {
    if !guest.services.dialer.grants.allows(Grant::Model, model) {
        let hint = "add it to the component's `ai_models` in spin.toml";
        return Err(Error::InvalidInput(format!("the component may not use the model `{model}`: {hint}")));
    }
    if input_bytes.saturating_add(model.len()) > INPUT_BYTES_MAX {
        return Err(Error::InvalidInput(format!("the input exceeds the limit of {} MiB", INPUT_BYTES_MAX >> 20)));
    }
    Endpoint::read(&guest.environment.variables).map_err(Error::Runtime)
}

/// Sends a request, and returns the body of a successful response.
#[expect(clippy::disallowed_methods, reason = "one for each container")]
async fn post(guest: &mut Guest, endpoint: &Endpoint, path: &str, body: Vec<u8>) -> Result<Vec<u8>, Error> {
    let mut sent = guest.memory.charge();
    let mut received = guest.memory.charge();
    if !sent.resize(body.len()) {
        return Err(Error::Runtime("the request does not fit into the container's memory limit".to_owned()));
    }
    let host = &endpoint.authority;
    let failed = |reason: String| Error::Runtime(format!("the request to the LLM endpoint `{host}` failed: {reason}"));
    let mut request = Request::post(format!("{}/{path}", endpoint.base))
        .header(header::HOST, host)
        .header(header::CONTENT_TYPE, "application/json")
        .body(Full::new(bytes::Bytes::from(body)).map_err(|never| match never {}).boxed_unsync())
        .map_err(|error| failed(error.to_string()))?;
    if let Some(key) = &endpoint.key {
        let mut value = HeaderValue::try_from(format!("Bearer {key}"))
            .map_err(|_| Error::Runtime(format!("`{}` is not a valid header value", openai::KEY)))?;
        value.set_sensitive(true);
        request.headers_mut().insert(header::AUTHORIZATION, value);
    }
    let calls = guest.services.state.get_or_init(|| Calls(Semaphore::new(CALLS_MAX)));
    let response = guest.outgoing.send_configured(request);
    let exchange = async {
        let _permit = calls.0.acquire().await.expect("the semaphore is never closed");
        let (head, body) = response.await.map_err(|error| failed(error.to_string()))?.into_parts();
        match read(body, &mut received).await {
            Ok(body) if head.status.is_success() => Ok(body),
            Ok(body) => Err(endpoint.rejection(head.status, &body)),
            Err(reason) => Err(failed(reason)),
        }
    };
    let late = |_| failed(format!("no complete response within {} s", CALL_TIMEOUT.as_secs()));
    tokio::time::timeout(CALL_TIMEOUT, exchange).await.map_err(late)?
}

async fn read(mut body: wasmtime_wasi_http::WasiBody, charge: &mut Charge) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.map_err(|error| error.to_string())?.into_data() else { continue };
        let length = bytes.len() + data.len();
        if length > RESPONSE_BYTES_MAX {
            return Err(format!("the response exceeds the limit of {} MiB", RESPONSE_BYTES_MAX >> 20));
        }
        if !charge.resize(length) {
            return Err("the response does not fit into the container's memory limit".to_owned());
        }
        bytes.extend_from_slice(&data);
    }
    Ok(bytes)
}
