//! Fetches compiled code from a control node.
//!
//! The agent requests code by digest and settings. If the control node has not compiled the program yet, and its
//! registry lacks it, the agent uploads it. The request uses the agent's connection, but the code is trusted only
//! because the cluster's CA signed it.
//!
//! Before an update, [`prepare_for`] gets the code that the new version needs.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use bytes::Bytes;
use dhow_client::{Body, Client, ClientError};
use dhow_engine::{CodeNeeds, CodeRequest, CodeSettings, CompiledCode, Engine, Need, NotCompiled, RemoteCompiler};
use dhow_image::{Download, Downloads, compressed};
use dhow_pki::{CodeStatement, verify_code};
use dhow_types::Chain;
use http::header::ACCEPT_ENCODING;
use http::{HeaderMap, Method, StatusCode};
use http_body_util::{BodyExt, Limited};
use serde_json::Value;
use tokio::sync::watch;

/// The largest code that is taken: programs have at most 256 MiB, and code is some three times as large.
const CODE_BYTES_MAX: u64 = 1 << 30;
/// What is read of a refusal.
const REFUSAL_BYTES_MAX: usize = 64 << 10;
/// How often it is asked when a control node cannot be reached or cannot serve: another one is called then.
const ATTEMPTS_MAX: usize = 3;
/// The time in which a control node must say whether it has code, if the node could compile the program instead.
const LOOKUP_MAX: Duration = Duration::from_secs(5);
/// The time in which another version must report its settings. It takes milliseconds.
const SETTINGS_MAX: Duration = Duration::from_secs(30);

/// Why there is no code for these settings.
enum Refusal {
    /// The control node makes no such code.
    Settings(String),
    /// For good, or for now.
    Other(NotCompiled),
}

/// Everything compiled by the control nodes of this cluster.
pub(crate) fn by_control_node(
    client: Client,
    trusted: watch::Receiver<String>,
    downloads: Downloads,
) -> RemoteCompiler {
    let fetch = move |wanted| {
        let client = client.clone();
        let ca_pem = trusted.borrow().clone();
        let downloads = downloads.clone();
        async move { fetch(&client, &ca_pem, &downloads, wanted).await }
    };
    // SAFETY: code gets its file only after the signature was verified that the cluster's CA has made under the program,
    // the settings, the kind and the code itself. Control nodes sign nothing but what their own compiler made, and they
    // decide what runs here anyway.
    unsafe { RemoteCompiler::new(fetch) }
}

/// Caches the code that the verified `binary` needs for the node's Pods, whose images have these digests.
pub(crate) async fn prepare_for(engine: &Engine, digests: &BTreeSet<String>, binary: &Path) -> Result<(), String> {
    let cannot_run = |error: io::Error| format!("cannot run the new binary: {error}");
    let binary = std::path::absolute(binary).map_err(cannot_run)?;
    let mut command = tokio::process::Command::new(&binary);
    command.arg(CodeNeeds::VERB).stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(SETTINGS_MAX, command.output()).await;
    let output = output.map_err(|_| format!("the new binary did not report its settings within {SETTINGS_MAX:?}"))?;
    let output = output.map_err(cannot_run)?;
    let needs: CodeNeeds = serde_json::from_slice(&output.stdout).map_err(|_| {
        let said: String = String::from_utf8_lossy(&output.stderr).trim().chars().take(500).collect();
        format!("the new binary did not report its settings ({}): {said}", output.status)
    })?;
    engine.prepare_for(&binary, &needs, digests).await.map_err(|error| Chain(&error).to_string())
}

async fn fetch(
    client: &Client,
    ca_pem: &str,
    downloads: &Downloads,
    wanted: CodeRequest,
) -> Result<CompiledCode, NotCompiled> {
    let mut refused = String::new();
    for settings in &wanted.settings {
        match fetch_for(client, ca_pem, downloads, &wanted, settings).await {
            Ok(delivered) => return Ok(delivered),
            Err(Refusal::Settings(why)) => refused = why,
            Err(Refusal::Other(why)) => return Err(why),
        }
    }
    Err(NotCompiled::Failed(refused))
}

async fn fetch_for(
    client: &Client,
    ca_pem: &str,
    downloads: &Downloads,
    wanted: &CodeRequest,
    settings: &CodeSettings,
) -> Result<CompiledCode, Refusal> {
    let settings = settings.to_string();
    let code = format!("/dhow/v1/compiled/{}?settings={settings}", wanted.digest);
    let unusable = |why: String| failed(format!("cannot use the code from the control node: {why}"));
    let mut download = downloads.open(&code, CODE_BYTES_MAX).await.map_err(|error| unusable(error.to_string()))?;
    let mut has_begun = false;
    let headers = loop {
        let offset = download.size();
        let path = format!("{code}&namespace={}&offset={offset}&encoding={}", wanted.namespace, compressed::ENCODING);
        let failure = match request(client, wanted, &path).await {
            Ok(answer) => {
                let headers = answer.headers().clone();
                let answer = compressed::decode(answer).map_err(|error| unusable(error.to_string()))?;
                match download.receive(answer).await.map_err(|error| unusable(error.to_string()))? {
                    Some(why) => unusable(format!("its download {why}")),
                    None => break headers,
                }
            }
            Err(failure @ Refusal::Other(NotCompiled::Failed(_))) if has_begun => failure,
            Err(failure) => return Err(failure),
        };
        has_begun = true;
        if !download.pause().await {
            return Err(failure);
        }
    };
    accept(ca_pem, (&wanted.digest, &settings), &headers, download, &wanted.to).await.map_err(unusable)
}

/// Returns a response with code, after having the program compiled if necessary.
async fn request(client: &Client, wanted: &CodeRequest, path: &str) -> Result<http::Response<Body>, Refusal> {
    let lookup = ask(client, Method::GET, path, None);
    let (mut answer, path) = match wanted.need {
        Need::Required => (lookup.await?, path.to_owned()),
        // A node that is offline compiles for itself, and has nothing to report.
        Need::Optional | Need::IfReady => match tokio::time::timeout(LOOKUP_MAX, lookup).await {
            Ok(Ok(answer)) => (answer, format!("{path}&optional=true")),
            _ => return Err(Refusal::Other(NotCompiled::Declined)),
        },
    };
    if answer.status() == StatusCode::NOT_FOUND {
        if wanted.need == Need::IfReady {
            return Err(Refusal::Other(NotCompiled::Declined));
        }
        wanted.compiling.notify_one();
        answer = ask(client, Method::POST, &format!("{path}&source=registry"), None).await?;
    }
    // A control node of an earlier release takes that request for an empty upload.
    if matches!(answer.status(), StatusCode::NOT_FOUND | StatusCode::BAD_REQUEST) {
        let compress = answer.headers().get(ACCEPT_ENCODING).is_some_and(|value| value == compressed::ENCODING);
        let program = read_program(wanted.wasm.clone(), compress).await;
        let program = program.map_err(|error| failed(format!("cannot read the program: {error}")))?;
        let path = if compress { format!("{path}&source={}", compressed::ENCODING) } else { path };
        answer = ask(client, Method::POST, &path, Some(program.into())).await?;
    }
    match answer.status() {
        StatusCode::OK | StatusCode::PARTIAL_CONTENT => Ok(answer),
        status => Err(refusal(status, answer.into_body()).await),
    }
}

async fn read_program(wasm: PathBuf, compress: bool) -> io::Result<Vec<u8>> {
    let read = move || {
        let program = std::fs::read(wasm)?;
        if compress { compressed::compress_piece(&program) } else { Ok(program) }
    };
    dhow_tasks::spawn_blocking(read).await.map_err(io::Error::other)?
}

/// Asks a control node; the next one if that one cannot serve.
async fn ask(
    client: &Client,
    method: Method,
    path: &str,
    program: Option<Bytes>,
) -> Result<http::Response<Body>, Refusal> {
    let mut attempt = 1;
    loop {
        let body = program.clone().map(|program| ("application/wasm", program));
        let answer = client.stream(method.clone(), path, "application/octet-stream", body).await;
        let lost = match &answer {
            Ok(answer) => answer.status() == StatusCode::SERVICE_UNAVAILABLE,
            Err(error) => matches!(error, ClientError::Connect { .. } | ClientError::Http { .. }),
        };
        if !lost || attempt == ATTEMPTS_MAX {
            return answer
                .map_err(|error| failed(format!("the compile request to the control node failed: {}", Chain(&error))));
        }
        attempt += 1;
    }
}

async fn refusal(status: StatusCode, body: Body) -> Refusal {
    let body = Limited::new(body, REFUSAL_BYTES_MAX).collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    let tree: Value = serde_json::from_slice(&body).unwrap_or_default();
    let message = tree["message"].as_str().map_or_else(|| status.to_string(), str::to_owned);
    match status {
        StatusCode::CONFLICT => Refusal::Other(NotCompiled::Declined),
        StatusCode::NOT_ACCEPTABLE => Refusal::Settings(message),
        StatusCode::UNPROCESSABLE_ENTITY | StatusCode::PAYLOAD_TOO_LARGE => {
            Refusal::Other(NotCompiled::Refused(message))
        }
        _ => failed(format!("the control node did not compile it: {message}")),
    }
}

fn failed(why: String) -> Refusal {
    Refusal::Other(NotCompiled::Failed(why))
}

/// Moves downloaded code to its file if the cluster vouches for it, and discards it otherwise.
async fn accept(
    ca_pem: &str,
    (program, settings): (&str, &str),
    headers: &HeaderMap,
    download: Download,
    to: &Path,
) -> Result<CompiledCode, String> {
    let code = download.digest().await.map_err(|error| error.to_string())?;
    let header = |name: &str| {
        let value = headers.get(name).and_then(|value| value.to_str().ok());
        value.map(str::to_owned).ok_or_else(|| format!("the response lacks `{name}`"))
    };
    let verify = || {
        if download.size() > CODE_BYTES_MAX {
            return Err(format!("it exceeds {CODE_BYTES_MAX} bytes"));
        }
        let kind = header("dhow-code-kind")?;
        let signature = header("dhow-code-signature")?;
        let statement = CodeStatement { program, settings, kind: &kind, code: &code };
        verify_code(ca_pem, &statement, &signature).map_err(|error| Chain(&error).to_string())?;
        Ok(kind)
    };
    let kind = verify().inspect_err(|_| download.discard())?;
    download.finish(to.to_owned()).await.map_err(|error| error.to_string())?;
    Ok(CompiledCode { kind })
}

#[cfg(test)]
mod tests {
    use dhow_pki::Ca;
    use dhow_types::Time;
    use http_body_util::Full;

    use super::*;

    #[tokio::test]
    async fn only_what_the_cluster_vouches_for_gets_its_file() {
        let dir = tempfile::tempdir().unwrap();
        let to = dir.path().join("code");
        let ca = Ca::create("cluster", Time::from_secs(0)).unwrap();
        let other = Ca::create("other", Time::from_secs(0)).unwrap();
        let code = "sha256:5694d08a2e53ffcae0c3103e5ad6f6076abd960eb1f8a56577040bc1028f702b";
        let statement = CodeStatement { program: "sha256:a", settings: "1-x", kind: "command", code };
        let good = ca.sign_code(&statement).unwrap();
        let foreign = other.sign_code(&statement).unwrap();
        let received = async |asked, kind: Option<&str>, signature: Option<&str>, body: &'static str| {
            let mut headers = HeaderMap::new();
            for (name, value) in [("dhow-code-kind", kind), ("dhow-code-signature", signature)] {
                headers.extend(value.map(|value| (http::HeaderName::from_static(name), value.parse().unwrap())));
            }
            let mut download = Downloads(dir.path().to_owned()).open("key", CODE_BYTES_MAX).await.unwrap();
            download.receive(http::Response::new(Full::<Bytes>::from(body))).await.unwrap();
            let received = accept(ca.cert_pem(), asked, &headers, download, &to).await;
            received.map(|delivered| delivered.kind)
        };
        let asked = ("sha256:a", "1-x");
        let kind = Some("command");
        let signature = Some(good.as_str());
        for (asked, kind, signature, body, part) in [
            (asked, kind, signature, "cadge", "the signature is not"),
            (asked, kind, signature, "", "the signature is not"),
            (asked, Some("http"), signature, "code", "the signature is not"),
            (("sha256:b", "1-x"), kind, signature, "code", "the signature is not"),
            (("sha256:a", "1-y"), kind, signature, "code", "the signature is not"),
            (asked, kind, Some(foreign.as_str()), "code", "the signature is not"),
            (asked, kind, Some("00"), "code", "the signature is not"),
            (asked, kind, None, "code", "`dhow-code-signature`"),
            (asked, None, signature, "code", "`dhow-code-kind`"),
        ] {
            let why = received(asked, kind, signature, body).await.unwrap_err();
            assert!(why.contains(part), "{why}");
            assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "nothing is left of it");
        }
        assert_eq!(received(asked, kind, signature, "code").await.as_deref(), Ok("command"));
        assert_eq!(std::fs::read_to_string(&to).unwrap(), "code");
    }
}
