//! Compiles programs for agents that have no compiler for their processor.
//!
//! An agent requests code by the program's digest and its engine's settings. Code that was compiled before is served
//! from this member's disk; otherwise the agent gets a 404 and uploads the program. The binary supplies the compiler
//! ([`Compile`]). Responses are signed by the cluster's CA, so an agent never maps untrusted bytes as code.
//!
//! ```text
//! compiled/<digest>~<settings>~<kind>~<digest of the code>
//! ```

use crate::pki::certs::Certs;
use crate::protocol::body::RequestBody;
use crate::protocol::response::{self, ApiResponse, BodyError};
use bytes::{Bytes, BytesMut};
use dhow_api::status::{ApiError, Reason};
use dhow_files::if_found;
use dhow_files::{Access, NewFile};
use dhow_gate::{Query, User};
use dhow_pki::CodeStatement;
use dhow_registry::Registry;
use dhow_tasks::{Share, Shares};
use dhow_types::ColdSort as _;
use http::header::{CONTENT_LENGTH, HeaderName, HeaderValue};
use http::{Method, Request};
use http_body_util::BodyExt;
use sha2::{Digest, Sha256};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncReadExt, AsyncSeekExt};
use tracing::{debug, info, warn};

/// The largest program that is taken: what a compiler reads.
const PROGRAM_BYTES_MAX: u64 = 256 << 20;
/// The disk space of uploaded programs until they are compiled, which nodes share.
const UPLOADS_MIB_MAX: usize = 4 * (PROGRAM_BYTES_MAX >> 20) as usize;
/// The timeout of an upload, and the time that each MiB that has arrived adds to it: a link of 1 Mbit/s suffices.
const UPLOAD_MAX: Duration = Duration::from_secs(120);
const UPLOAD_PER_MIB: Duration = Duration::from_secs(10);
/// The size from which a program is compiled in the lane of large ones, so that it does not hold up small ones.
const LARGE_BYTES: u64 = 2 << 20;
/// Programs that wait to be compiled. Each lane compiles one at a time, for it uses all cores and hundreds of MiB;
/// agents beyond their share are told to ask again.
const WAITING_MAX: usize = 256;
/// A node's concurrent requests that count toward the namespace that it names. Further ones count toward the node, so it
/// gains little by inventing names.
const NAMED_MAX: usize = 4;
/// What the code of all programs may take on the disk. Beyond it goes what was asked for the longest ago: who needs
/// that again has it compiled again.
const CODE_BYTES_MAX: u64 = 4 << 30;
/// The same limit for the number of files, because each request lists them.
const CODE_FILES_MAX: usize = 20_000;
/// How much of a file is sent at a time.
const PIECE_BYTES: usize = 64 << 10;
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
    /// By this function, which gives the kind of the code that it has made. It blocks, and is called once at a time.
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
    /// Signs the code.
    certs: Arc<Certs>,
    dir: PathBuf,
    compile: Option<Compile>,
    /// For small programs and for large ones.
    lanes: [Shares; 2],
    waiting: Shares,
    uploads: Shares,
    /// Only counts the requests of each node.
    requests: Shares,
}

/// Which code is asked for.
#[derive(Clone, Debug)]
struct Wanted {
    /// `sha256:…` of the program.
    program: String,
    settings: String,
}

/// Where the program to compile comes from.
enum Source {
    Upload(RequestBody),
    Blob { file: PathBuf, bytes: u64 },
}

impl Source {
    async fn in_registry(registry: &Registry, digest: &str) -> Option<Self> {
        let file = registry.blob_file(digest)?;
        let bytes = tokio::fs::metadata(&file).await.ok()?.len();
        (bytes <= PROGRAM_BYTES_MAX).then_some(Self::Blob { file, bytes })
    }
}

/// A program that is on this member's disk.
enum Received {
    Upload(Upload),
    Blob(PathBuf),
}

/// The file is removed unless it is committed.
struct Upload {
    file: NewFile,
    bytes: u64,
    /// One for each MiB.
    shares: Vec<Share>,
}

struct Found {
    path: PathBuf,
    kind: String,
    /// `sha256:…` of the code.
    digest: String,
}

impl Compiled {
    pub(crate) fn open(dir: PathBuf, compile: Option<Compile>, certs: Arc<Certs>) -> io::Result<Self> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
        dhow_files::remove_unfinished(&dir)?;
        for entry in fs::read_dir(&dir)? {
            let entry = entry?;
            if entry.file_name().to_str().is_none_or(|name| parts(name).is_none()) {
                fs::remove_file(entry.path())?;
            }
        }
        let lanes = [Shares::new(1), Shares::new(1)];
        let waiting = Shares::new(WAITING_MAX);
        Ok(Self {
            certs,
            dir,
            compile,
            lanes,
            waiting,
            uploads: Shares::new(UPLOADS_MIB_MAX),
            requests: Shares::new(usize::MAX),
        })
    }

    fn find(&self, wanted: &Wanted) -> io::Result<Option<Found>> {
        for entry in fs::read_dir(&self.dir)? {
            let entry = entry?;
            let name = entry.file_name();
            let Some([program, settings, kind, code]) = name.to_str().and_then(parts) else { continue };
            if [program, settings] == [hex(&wanted.program), &wanted.settings] {
                let path = entry.path();
                if if_found(dhow_files::sha256(&path))?.is_none_or(|found| found != code) {
                    warn!(path = %path.display(), "compiled code is corrupt and will be recompiled");
                    if_found(fs::remove_file(&path))?;
                    continue;
                }
                let kind = kind.to_owned();
                let digest = format!("sha256:{code}");
                // What was asked for lately is kept the longest.
                File::open(&path)?.set_modified(SystemTime::now())?;
                return Ok(Some(Found { path, kind, digest }));
            }
        }
        Ok(None)
    }

    /// Compiles a program that lies there. Blocks.
    fn make(&self, compile: &Compile, wanted: &Wanted, program: PathBuf) -> Result<(), ApiError> {
        let code = program.with_extension("code");
        let Wanted { program: digest, settings } = wanted.clone();
        let job = CompileJob { digest, settings, program, code };
        let made = compile.0(&job).map_err(refusal).and_then(|kind| {
            if !is_word(&kind) {
                return Err(ApiError::internal(format!("the compiler returned the invalid code kind `{kind}`")));
            }
            self.keep(wanted, &kind, &job.code).map_err(failed)
        });
        for left in [&job.program, &job.code] {
            match fs::remove_file(left) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    debug!(path = %left.display(), %error, "removing a temporary file of the compiler failed");
                }
                _ => {}
            }
        }
        made
    }

    fn keep(&self, wanted: &Wanted, kind: &str, code: &Path) -> io::Result<()> {
        let digest = dhow_files::sha256(code)?;
        let name = format!("{}~{}~{kind}~{digest}", hex(&wanted.program), wanted.settings);
        fs::rename(code, self.dir.join(&name))?;
        dhow_files::sync_directory(&self.dir)?;
        self.make_room(&name)
    }

    /// Removes what was asked for the longest ago, until the rest is not too much. What has just come stays.
    fn make_room(&self, newest: &str) -> io::Result<()> {
        let mut all = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            let entry = entry?;
            if entry.file_name() != newest && entry.file_name().to_str().is_some_and(|name| parts(name).is_some()) {
                let meta = entry.metadata()?;
                all.push((meta.modified()?, meta.len(), entry.path()));
            }
        }
        all.cold_sort();
        let mut bytes: u64 =
            fs::metadata(self.dir.join(newest))?.len() + all.iter().map(|(_, len, _)| len).sum::<u64>();
        let excess = (all.len() + 1).saturating_sub(CODE_FILES_MAX);
        for (removed, (_, len, path)) in all.into_iter().enumerate() {
            if bytes <= CODE_BYTES_MAX && removed >= excess {
                break;
            }
            fs::remove_file(path)?;
            bytes -= len;
        }
        Ok(())
    }
}

/// GET and POST `/dhow/v1/compiled/<digest>?settings=…`: the code of a program, if it is here; or of the program that
/// is the body. Programs take turns by the optional parameter `namespace`, or else by node.
///
/// `offset` resumes a download. With `source=registry`, the program is a blob of the registry instead of the body.
pub(crate) async fn handle(
    compiled: &Arc<Compiled>,
    registry: &Registry,
    user: &User,
    digest: &str,
    request: Request<RequestBody>,
) -> Result<ApiResponse, ApiError> {
    let (head, body) = request.into_parts();
    let query = Query::parse(head.uri.query().unwrap_or_default());
    let wanted = wanted(digest, query.non_empty("settings").unwrap_or_default())?;
    let offset = query.non_empty("offset").and_then(|offset| offset.parse().ok());
    match head.method {
        Method::GET => match find(compiled, &wanted).await? {
            Some(found) => send(compiled, &wanted, found, offset).await,
            None => Err(ApiError::new(404, Reason::NotFound, format!("`{digest}` has not been compiled here yet"))),
        },
        Method::POST => {
            let _counted = compiled.requests.take(user.tenant());
            let may_name = compiled.requests.held(user.tenant()) <= NAMED_MAX;
            let namespace = query.non_empty("namespace").filter(|name| may_name && is_word(name));
            let source = match query.non_empty("source") {
                Some("registry") => {
                    Source::in_registry(registry, digest).await.ok_or_else(|| not_in_registry(digest))?
                }
                _ => Source::Upload(body),
            };
            let found = make(compiled, user, namespace.unwrap_or(user.tenant()), &wanted, source).await?;
            send(compiled, &wanted, found, offset).await
        }
        _ => Err(ApiError::method_not_allowed_here()),
    }
}

fn wanted(digest: &str, settings: &str) -> Result<Wanted, ApiError> {
    let hex = digest.strip_prefix("sha256:").unwrap_or_default();
    if hex.len() != 64 || !hex.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')) {
        return Err(ApiError::bad_request(format!("invalid digest `{digest}`: expected sha256:<64 hex digits>")));
    }
    if !is_word(settings) {
        return Err(ApiError::bad_request(format!("invalid settings `{settings}`: specify them with `?settings=…`")));
    }
    Ok(Wanted { program: digest.to_owned(), settings: settings.to_owned() })
}

async fn find(compiled: &Arc<Compiled>, wanted: &Wanted) -> Result<Option<Found>, ApiError> {
    let compiled = compiled.clone();
    let wanted = wanted.clone();
    blocking(move || compiled.find(&wanted).map_err(failed)).await
}

/// Has a program compiled, unless somebody else's turn has just done that.
async fn make(
    compiled: &Arc<Compiled>,
    user: &User,
    owner: &str,
    wanted: &Wanted,
    source: Source,
) -> Result<Found, ApiError> {
    let Some(compile) = compiled.compile.clone() else {
        let message = "this control node was built without a compiler: run a control node or agents that include one";
        return Err(ApiError::new(501, Reason::Unknown, message));
    };
    let Some(_waiting) = compiled.waiting.take(owner) else {
        return Err(ApiError::unavailable(compiled.waiting.refusal(owner, "programs that wait to be compiled")));
    };
    if let Some(found) = find(compiled, wanted).await? {
        return Ok(found);
    }
    // The whole program arrives before its turn, so a slow upload delays nobody else.
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let program = compiled.dir.join(format!("{}.program", NEXT.fetch_add(1, Ordering::Relaxed)));
    let (bytes, received) = match source {
        Source::Upload(body) => {
            let upload = receive(&compiled.uploads, user, &program, wanted, body).await?;
            (upload.bytes, Received::Upload(upload))
        }
        Source::Blob { file, bytes } => (bytes, Received::Blob(file)),
    };
    let turn = compiled.lanes[usize::from(bytes >= LARGE_BYTES)].wait(owner).await;
    if let Some(found) = find(compiled, wanted).await? {
        return Ok(found);
    }
    let Wanted { program: digest, settings } = wanted;
    info!(user = %user.name, digest, settings, "compiling a program for an agent");
    let doing = compiled.clone();
    let wanted = wanted.clone();
    // It goes on when its client has gone: the next one finds the code. So its turn ends with it and not with the
    // client.
    blocking(move || {
        let _turn = turn;
        match received {
            Received::Upload(upload) => upload.file.commit().map_err(failed)?,
            Received::Blob(file) => copy_blob(&file, &program, &wanted.program)?,
        }
        doing.make(&compile, &wanted, program)?;
        let found = doing.find(&wanted).map_err(failed)?;
        found.ok_or_else(|| ApiError::internal("the compiled code was removed right after it was written"))
    })
    .await
}

/// Copies a blob that still matches its digest. Blocks.
fn copy_blob(blob: &Path, to: &Path, digest: &str) -> Result<(), ApiError> {
    if !dhow_files::sha256(blob).is_ok_and(|found| found == hex(digest)) {
        return Err(not_in_registry(digest));
    }
    let mut copy = NewFile::create(to, Access::Private).map_err(failed)?;
    File::open(blob).and_then(|mut blob| io::copy(&mut blob, &mut copy)).map_err(failed)?;
    copy.commit().map_err(failed)
}

fn not_in_registry(digest: &str) -> ApiError {
    ApiError::new(404, Reason::NotFound, format!("`{digest}` is not in this control node's registry: upload it"))
}

/// Takes a program in and sees whether it is the one.
async fn receive(
    pool: &Shares,
    user: &User,
    path: &Path,
    wanted: &Wanted,
    mut body: RequestBody,
) -> Result<Upload, ApiError> {
    let mut upload =
        Upload { file: NewFile::create(path, Access::Private).map_err(failed)?, bytes: 0, shares: Vec::new() };
    let began = tokio::time::Instant::now();
    let mut hash = Sha256::new();
    loop {
        let deadline = began + UPLOAD_MAX + UPLOAD_PER_MIB * (upload.bytes >> 20) as u32;
        let frame = tokio::time::timeout_at(deadline, body.frame()).await;
        let Some(frame) = frame.map_err(|_| ApiError::timeout("the program upload timed out", 1))? else { break };
        let frame = frame.map_err(|error| ApiError::bad_request(format!("the program upload failed: {error}")))?;
        let Ok(data) = frame.into_data() else { continue };
        upload.bytes += data.len() as u64;
        if upload.bytes > PROGRAM_BYTES_MAX {
            let message = format!("the program exceeds the limit of {PROGRAM_BYTES_MAX} bytes");
            return Err(ApiError::new(413, Reason::RequestEntityTooLarge, message));
        }
        while (upload.shares.len() as u64) << 20 < upload.bytes {
            let refusal = || ApiError::unavailable(pool.refusal(user.tenant(), "MiB of uploaded programs"));
            upload.shares.push(pool.take(user.tenant()).ok_or_else(refusal)?);
        }
        hash.update(&data);
        // To the page cache, in pieces of a frame's size.
        upload.file.write_all(&data).map_err(failed)?;
    }
    let digest = in_hex(hash);
    if digest != wanted.program {
        return Err(ApiError::bad_request(format!(
            "the program's digest is `{digest}`, expected `{}`",
            wanted.program
        )));
    }
    Ok(upload)
}

/// Sends code, with what the cluster says of it.
async fn send(
    compiled: &Compiled,
    wanted: &Wanted,
    found: Found,
    offset: Option<u64>,
) -> Result<ApiResponse, ApiError> {
    let Found { path, kind, digest } = found;
    let statement = CodeStatement { program: &wanted.program, settings: &wanted.settings, kind: &kind, code: &digest };
    let signature = compiled
        .certs
        .ca()
        .signer
        .sign_code(&statement)
        .map_err(|error| ApiError::internal(format!("signing compiled code: {}", dhow_types::Chain(&error))))?;
    let mut file = tokio::fs::File::open(&path).await.map_err(failed)?;
    let length = file.metadata().await.map_err(failed)?.len();
    let offset = offset.filter(|offset| *offset < length).unwrap_or(0);
    file.seek(io::SeekFrom::Start(offset)).await.map_err(failed)?;
    let status = if offset > 0 { 206 } else { 200 };
    let length = length - offset;
    let pieces = futures_util::stream::try_unfold(file, |mut file| async move {
        let mut piece = BytesMut::with_capacity(PIECE_BYTES);
        let read = file.read_buf(&mut piece).await?;
        Ok::<_, BodyError>((read > 0).then(|| (Bytes::from(piece), file)))
    });
    let mut answer = response::new(status, "application/octet-stream", response::streamed(pieces));
    for (name, value) in [(KIND, kind), (DIGEST, digest), (SIGNATURE, signature), (CONTENT_LENGTH, length.to_string())]
    {
        if let Ok(value) = HeaderValue::from_str(&value) {
            answer.headers_mut().insert(name, value);
        }
    }
    Ok(answer)
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ApiError> + Send + 'static,
) -> Result<T, ApiError> {
    let done = dhow_tasks::spawn_blocking(work).await;
    done.unwrap_or_else(|error| Err(ApiError::internal(format!("the compiler task failed: {error}"))))
}

fn failed(error: io::Error) -> ApiError {
    ApiError::internal(format!("accessing the directory of compiled code: {error}"))
}

fn refusal(refusal: CompileRefusal) -> ApiError {
    match refusal {
        CompileRefusal::Settings(why) => ApiError::new(406, Reason::NotAcceptable, why),
        CompileRefusal::Program(why) => ApiError::new(422, Reason::Invalid, why),
        CompileRefusal::Failed(why) => ApiError::unavailable(why),
    }
}

/// The parts of a file's name: program, settings, kind, code.
fn parts(name: &str) -> Option<[&str; 4]> {
    name.split('~').collect::<Vec<_>>().try_into().ok()
}

/// Whether a text may be a part of a file's name.
fn is_word(text: &str) -> bool {
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    (1..=WORD_BYTES_MAX).contains(&text.len()) && text.chars().all(plain)
}

fn hex(digest: &str) -> &str {
    digest.strip_prefix("sha256:").unwrap_or(digest)
}

fn in_hex(hash: Sha256) -> String {
    format!("sha256:{}", hex::encode(hash.finalize()))
}
