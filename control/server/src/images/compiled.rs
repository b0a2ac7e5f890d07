//! Compiles programs for agents, once for the cluster.
//!
//! An agent requests code by the program's digest and its engine's settings. If the cache lacks it, the program comes
//! from the registry or the agent (`program`), and waits for the compiler (`queue`), which the binary supplies
//! ([`Compile`]). Large programs are compiled as soon as they are pushed (`pushed`). Responses are signed by the
//! cluster's CA, so an agent never maps untrusted bytes as code.

mod demand;
mod program;
mod pushed;
mod queue;

pub(crate) use pushed::run as prepare_pushed;

use super::cache::{Cache, Found, Wanted};
use super::{Images, Record, compression};
use crate::membership::members::client_of;
use crate::protocol::body::RequestBody;
use crate::protocol::response::{self, ApiResponse, Style};
use dhow_api::status::{ApiError, Reason};
use dhow_gate::{Query, User};
use dhow_image::compressed::ENCODING;
use dhow_pki::CodeStatement;
use dhow_registry::Registry;
use dhow_tasks::{FairQueue, Shares};
use dhow_types::Chain;
use http::header::{ACCEPT_ENCODING, CONTENT_LENGTH, HeaderName, HeaderValue};
use http::{Method, Request, StatusCode};
use http_body_util::BodyExt;
use program::Program;
use queue::Queue;
use std::io::{self, Seek};
use std::path::PathBuf;
use std::sync::Arc;
use tracing::{debug, info};

/// A node's concurrent requests that count toward the namespace that it names. Further ones count toward the node, so it
/// gains little by inventing names.
const NAMED_MAX: usize = 4;
/// Settings and kinds are short words.
const WORD_BYTES_MAX: usize = 64;

/// What the code is, and for whom: the compiler's own word for it.
const KIND: HeaderName = HeaderName::from_static("dhow-code-kind");
/// The digest of the code.
const DIGEST: HeaderName = HeaderName::from_static("dhow-code-digest");
/// The signature under all of it, in hex.
const SIGNATURE: HeaderName = HeaderName::from_static("dhow-code-signature");

/// One program to be compiled.
#[derive(Clone, Debug)]
pub struct CompileJob {
    /// The program's digest, `sha256:…`.
    pub digest: String,
    /// For which engine, with which settings, and for which target, in the compiler's own words.
    pub settings: String,
    pub program: PathBuf,
    /// The file that the code is to be in.
    pub code: PathBuf,
}

/// Why a program was not compiled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CompileRefusal {
    /// This compiler does not make such code.
    Settings(String),
    /// The program cannot be compiled.
    Program(String),
    /// Something went wrong that is nobody's fault who asks.
    Failed(String),
}

/// Compiles a program, gives the kind of its code. Blocks for seconds.
type Compiler = dyn Fn(&CompileJob) -> Result<String, CompileRefusal> + Send + Sync;

/// How programs are compiled for agents.
#[derive(Clone)]
pub struct Compile(Arc<Compiler>);

impl Compile {
    /// By this function, which gives the kind of the code that it has made. It blocks.
    pub fn new(compile: impl Fn(&CompileJob) -> Result<String, CompileRefusal> + Send + Sync + 'static) -> Self {
        Self(Arc::new(compile))
    }
}

impl std::fmt::Debug for Compile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Compile")
    }
}

/// The code that is here, and its compiler.
pub(crate) struct Compiled {
    pub(super) cache: Cache,
    /// Absent without a compiler.
    queue: Option<Queue>,
    pushed: FairQueue<Record>,
    /// The MiB of uploaded programs.
    uploads: Shares,
    /// Only counts the requests of each node.
    requests: Shares,
}

impl Compiled {
    pub(crate) fn open(dir: PathBuf, compile: Option<Compile>, registry: Registry) -> io::Result<Self> {
        let cache = Cache::open(dir, registry)?;
        Ok(Self {
            queue: compile.map(|compile| Queue::new(compile, cache.clone())),
            cache,
            pushed: FairQueue::new(pushed::WAITING_MAX),
            uploads: Shares::new(program::UPLOADS_MIB_MAX),
            requests: Shares::new(usize::MAX),
        })
    }
}

/// GET and POST `/dhow/v1/compiled/<digest>?settings=…`: returns the code of a program. POST compiles it if necessary.
///
/// | Parameter | Meaning |
/// |---|---|
/// | `namespace` | Whose turn the program takes; by default the node's |
/// | `source` | The program is a blob of the `registry`, or the body in `zstd`; by default the plain body |
/// | `optional=true` | The node has a compiler, and status 409 tells it to use that |
/// | `offset`, `encoding=zstd` | Resumes and compresses the download |
pub(crate) async fn handle(
    images: &Arc<Images>,
    user: &User,
    digest: &str,
    request: Request<RequestBody>,
) -> Result<ApiResponse, ApiError> {
    let (head, body) = request.into_parts();
    let query = Query::parse(head.uri.query().unwrap_or_default());
    let wanted = wanted(digest, query.non_empty("settings").unwrap_or_default())?;
    if !matches!(head.method, Method::GET | Method::POST) {
        return Err(ApiError::method_not_allowed_here());
    }
    if let Some(found) = images.compiled.cache.find(user.tenant(), &wanted).await.map_err(failed)? {
        return send(images, (user, &query), &wanted, found).await;
    }
    let is_optional = head.method == Method::POST && is_optional(&query);
    if is_optional && !demand::is_worthwhile(images, &wanted.form).await {
        return Err(declined("no other node would use the code, or this control node's disk is nearly full"));
    }
    let has_body = head.method == Method::POST && query.non_empty("source") != Some("registry");
    if !has_body
        && user.member().is_none()
        && let Some(answer) = forward(images, &head, digest).await
    {
        return Ok(answer);
    }
    if head.method == Method::GET {
        return Err(ApiError::new(404, Reason::NotFound, format!("`{digest}` has not been compiled here yet")));
    }
    match make(images, (user, &query), &wanted, body).await {
        Ok(found) => send(images, (user, &query), &wanted, found).await,
        Err(error) if error.code == 404 => {
            let mut answer = response::error(&error, Style::PLAIN);
            answer.headers_mut().insert(ACCEPT_ENCODING, HeaderValue::from_static(ENCODING));
            Ok(answer)
        }
        Err(error) if is_optional && matches!(error.code, 501 | 503) => {
            info!(digest, why = error.message, "left a program to the compiler of its node");
            Err(declined(&error.message))
        }
        Err(error) => Err(error),
    }
}

fn is_optional(query: &Query<'_>) -> bool {
    query.non_empty("optional") == Some("true")
}

fn wanted(digest: &str, settings: &str) -> Result<Wanted, ApiError> {
    let hex = digest.strip_prefix("sha256:").unwrap_or_default();
    if hex.len() != 64 || !hex.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')) {
        return Err(ApiError::bad_request(format!("invalid digest `{digest}`: expected sha256:<64 hex digits>")));
    }
    if !is_word(settings) {
        return Err(ApiError::bad_request(format!("invalid settings `{settings}`: specify them with `?settings=…`")));
    }
    Ok(Wanted { digest: digest.to_owned(), form: settings.to_owned() })
}

/// Passes a request to the member that compiles this program. `None` leaves it to this member.
async fn forward(images: &Images, head: &http::request::Parts, digest: &str) -> Option<ApiResponse> {
    let client = client_of(&images.membership, &demand::other_compiler(&images.membership, digest)?).ok()?;
    let answer = client.stream(head.method.clone(), head.uri.path_and_query()?.as_str(), "*/*", None).await;
    let answer = answer.inspect_err(|error| debug!(digest, error = %Chain(error), "asking a member for code failed"));
    let is_final = |status: StatusCode| status.is_success() || matches!(status.as_u16(), 409 | 422);
    let answer = answer.ok().filter(|answer| is_final(answer.status()))?;
    // The connection must outlast the body.
    let pass = move |error: hyper::Error| {
        let _connection = &client;
        error.into()
    };
    Some(answer.map(|body| body.map_err(pass).boxed_unsync()))
}

/// Has a program compiled, unless that is under way.
async fn make(
    images: &Images,
    (user, query): (&User, &Query<'_>),
    wanted: &Wanted,
    body: RequestBody,
) -> Result<Found, ApiError> {
    let compiled = &images.compiled;
    let Some(queue) = &compiled.queue else {
        let message = "this control node was built without a compiler: run a control node or agents that include one";
        return Err(ApiError::new(501, Reason::Unknown, message));
    };
    let _counted = compiled.requests.take(user.tenant());
    let may_name = compiled.requests.held(user.tenant()) <= NAMED_MAX;
    let owner = query.non_empty("namespace").filter(|name| may_name && is_word(name)).unwrap_or(user.tenant());
    let program = match query.non_empty("source") {
        Some("registry") => {
            // This spares an upload if another node has made it.
            if let Some(found) = queue.outcome(owner, wanted).await? {
                return Ok(found);
            }
            Program::in_registry(&images.registry, &wanted.digest).await?
        }
        // The whole program arrives before its turn, so a slow upload delays nobody else.
        source => Program::receive(compiled, user, &wanted.digest, body, source == Some(ENCODING)).await?,
    };
    queue.compile(owner, wanted, program, is_optional(query)).await
}

/// Sends code with its signature.
async fn send(
    images: &Images,
    (user, query): (&User, &Query<'_>),
    wanted: &Wanted,
    Found { mut file, kind, digest }: Found,
) -> Result<ApiResponse, ApiError> {
    let statement = CodeStatement { program: &wanted.digest, settings: &wanted.form, kind: &kind, code: &digest };
    let signature = images.membership.certs.ca().signer.sign_code(&statement);
    let signature =
        signature.map_err(|error| ApiError::internal(format!("signing compiled code: {}", Chain(&error))))?;
    let length = file.metadata().map_err(failed)?.len();
    let offset = query.non_empty("offset").and_then(|offset| offset.parse().ok());
    let offset = offset.filter(|offset| *offset < length).unwrap_or(0);
    file.seek(io::SeekFrom::Start(offset)).map_err(failed)?;
    let status = if offset > 0 { 206 } else { 200 };
    let mut answer = response::new(status, "application/octet-stream", compression::body_of(file));
    let length = (length - offset).to_string();
    for (name, value) in [(KIND, &kind), (DIGEST, &digest), (SIGNATURE, &signature), (CONTENT_LENGTH, &length)] {
        if let Ok(value) = HeaderValue::from_str(value) {
            answer.headers_mut().insert(name, value);
        }
    }
    Ok(compression::encode(&images.compiled.cache, (user, query), &digest, answer).await)
}

fn declined(why: &str) -> ApiError {
    ApiError::new(409, Reason::Conflict, format!("the node must compile the program itself: {why}"))
}

fn failed(error: io::Error) -> ApiError {
    ApiError::internal(format!("accessing the directory of compiled code: {error}"))
}

/// Whether a text may be a part of a file's name.
fn is_word(text: &str) -> bool {
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    (1..=WORD_BYTES_MAX).contains(&text.len()) && text.chars().all(plain)
}
