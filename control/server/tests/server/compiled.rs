//! Compiled code for agents, and the compression of code and layers.

use crate::rig::{admin, anywhere, dial, nobody, node, push, until};
use bytes::Bytes;
use dhow_client::{Client, Response};
use dhow_image::compressed;
use dhow_pki::{CodeStatement, verify_code};
use dhow_server::{Compile, CompileJob, CompileRefusal, Config, Join, Server};
use dhow_testing::Deadline;
use http::Method;
use http_body_util::BodyExt;
use serde_json::json;
use sha2::{Digest, Sha256};
use std::path::Path;
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

fn digest(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().fold("sha256:".to_owned(), |text, byte| format!("{text}{byte:02x}"))
}

/// A compiler whose code is the program backwards. Says what it was asked.
fn backwards(asked: Arc<Mutex<Vec<String>>>) -> Compile {
    Compile::new(move |job: &CompileJob| {
        asked.lock().unwrap().push(job.settings.clone());
        let mut bytes = std::fs::read(&job.program).unwrap();
        match bytes.as_slice() {
            b"bad" => return Err(CompileRefusal::Program("it is bad".to_owned())),
            b"down" => return Err(CompileRefusal::Failed("no room".to_owned())),
            _ if job.settings != "1-x" => return Err(CompileRefusal::Settings("only `1-x`".to_owned())),
            _ => bytes.reverse(),
        }
        std::fs::write(&job.code, bytes).unwrap();
        Ok("command".to_owned())
    })
}

async fn start(dir: &Path, compile: Option<Compile>) -> Server {
    Server::start(Config { compile, ..Config::new(dir, anywhere()) }).await.unwrap()
}

async fn ask(client: &Client, method: Method, path: &str, program: &'static [u8]) -> Response {
    let body = (method == Method::POST).then_some(("application/wasm", Bytes::from_static(program)));
    client.request(method, &format!("/dhow/v1/compiled/{path}"), "*/*", body).await.unwrap()
}

/// The code of an answer, if the cluster vouches for it.
#[track_caller]
fn vouched(server: &Server, program: &str, answer: &Response) -> Bytes {
    assert_eq!(answer.status, 200, "{:?}", answer.body);
    let header = |name: &str| answer.headers[name].to_str().unwrap().to_owned();
    let (kind, code, signature) = (header("dhow-code-kind"), header("dhow-code-digest"), header("dhow-code-signature"));
    assert_eq!(code, digest(&answer.body));
    let statement = CodeStatement { program, settings: "1-x", kind: &kind, code: &code };
    verify_code(server.ca_pem(), &statement, &signature).unwrap();
    answer.body.clone()
}

#[tokio::test]
async fn a_program_is_compiled_once_and_its_code_is_signed() {
    let dir = tempfile::tempdir().unwrap();
    let asked = Arc::new(Mutex::new(Vec::new()));
    let server = start(dir.path(), Some(backwards(asked.clone()))).await;
    let agent = node(&server, "n1");
    let program = digest(b"program");
    let path = format!("{program}?settings=1-x");
    assert_eq!(ask(&agent, Method::GET, &path, b"").await.status, 404);
    let other = node(&server, "n2");
    let both =
        tokio::join!(ask(&agent, Method::POST, &path, b"program"), ask(&other, Method::POST, &path, b"program"),);
    for answer in [both.0, both.1, ask(&other, Method::GET, &path, b"").await] {
        assert_eq!(vouched(&server, &program, &answer), b"margorp"[..]);
    }
    assert_eq!(*asked.lock().unwrap(), ["1-x"]);
    server.stop().await;
    // It lasts, and what was being written does not.
    let kept = dir.path().join("compiled");
    std::fs::write(kept.join(".a.1.1"), "").unwrap();
    std::fs::write(kept.join("a.program"), "").unwrap();
    std::fs::create_dir(dir.path().join("compiling/left")).unwrap();
    let server = start(dir.path(), None).await;
    let agent = node(&server, "n1");
    assert_eq!(vouched(&server, &program, &ask(&agent, Method::GET, &path, b"").await), b"margorp"[..]);
    assert_eq!(std::fs::read_dir(kept).unwrap().count(), 1);
    assert!(!dir.path().join("compiling").exists());
    server.stop().await;
}

#[tokio::test]
async fn a_program_in_the_registry_needs_no_upload_and_both_downloads_resume() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path(), Some(backwards(Arc::default()))).await;
    let (admin, agent, program) = (admin(&server), node(&server, "n1"), digest(b"program"));
    let path = format!("{program}?settings=1-x&source=registry");
    assert_eq!(ask(&agent, Method::POST, &path, b"").await.status, 404);
    let body = Some(("application/octet-stream", Bytes::from_static(b"program")));
    admin.request(Method::POST, &format!("/v2/x/blobs/uploads/?digest={program}"), "*/*", body).await.unwrap();
    assert_eq!(vouched(&server, &program, &ask(&agent, Method::POST, &path, b"").await), b"margorp"[..]);
    for (offset, status, blob, code) in
        [("3", 206, "gram", "gorp"), ("7", 200, "program", "margorp"), ("-1", 200, "program", "margorp")]
    {
        let answer =
            admin.request(Method::GET, &format!("/v2/x/blobs/{program}?offset={offset}"), "*/*", None).await.unwrap();
        assert_eq!((answer.status.as_u16(), &answer.body[..]), (status, blob.as_bytes()));
        let answer = ask(&agent, Method::GET, &format!("{path}&offset={offset}"), b"").await;
        assert_eq!((answer.status.as_u16(), &answer.body[..]), (status, code.as_bytes()));
    }
    server.stop().await;
}

#[tokio::test]
async fn what_is_not_compiled_is_refused_with_the_reason() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path(), Some(backwards(Arc::default()))).await;
    let agent = node(&server, "n1");
    let (own, bad, down) = (digest(b"program"), digest(b"bad"), digest(b"down"));
    for (method, path, program, code, part) in [
        (Method::GET, format!("{own}?settings=1-x"), &b""[..], 404, "has not been compiled here yet"),
        (Method::POST, format!("{own}?settings=1-x"), b"other", 400, "the program's digest is"),
        (Method::POST, format!("{own}?settings=1-y"), b"program", 406, "only `1-x`"),
        (Method::POST, format!("{bad}?settings=1-x"), b"bad", 422, "it is bad"),
        (Method::POST, format!("{down}?settings=1-x"), b"down", 503, "no room"),
        (Method::POST, own.clone(), b"program", 400, "invalid settings"),
        (Method::POST, format!("{own}?settings=a/b"), b"program", 400, "invalid settings"),
        (Method::POST, "sha256:a?settings=1-x".to_owned(), b"program", 400, "invalid digest"),
        (Method::PUT, format!("{own}?settings=1-x"), b"", 403, "forbidden"),
    ] {
        let answer = ask(&agent, method, &path, program).await;
        let text = String::from_utf8_lossy(&answer.body);
        assert!(answer.status.as_u16() == code && text.contains(part), "{path}: {text}");
    }
    assert_eq!(std::fs::read_dir(dir.path().join("compiled")).unwrap().count(), 0);
    let nobody = nobody(&server);
    assert_eq!(ask(&nobody, Method::GET, &format!("{own}?settings=1-x"), b"").await.status, 403);
    server.stop().await;
    let server = start(dir.path(), None).await;
    let agent = node(&server, "n1");
    let answer = ask(&agent, Method::POST, &format!("{own}?settings=1-x"), b"program").await;
    assert!(answer.status == 501 && String::from_utf8_lossy(&answer.body).contains("without a compiler"));
    server.stop().await;
}

#[tokio::test]
async fn a_silent_upload_delays_no_other_program() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path(), Some(backwards(Arc::default()))).await;
    let program = digest(b"program");
    let path = format!("{program}?settings=1-x");
    let mut silent = dial(&server, Some(&server.issue_node_identity("n1").unwrap()), "http/1.1").await;
    let head = format!(
        "POST /dhow/v1/compiled/{path} HTTP/1.1\r\nhost: a\r\nexpect: 100-continue\r\ncontent-length: 7\r\n\r\n"
    );
    silent.write_all(head.as_bytes()).await.unwrap();
    let mut status = [0; 12];
    silent.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 100", "the server waits for the body");
    let other = node(&server, "n2");
    let answer = tokio::time::timeout(Duration::from_secs(60), ask(&other, Method::POST, &path, b"program")).await;
    assert_eq!(vouched(&server, &program, &answer.unwrap()), b"margorp"[..]);
    drop(silent);
    server.stop().await;
}

/// A program that counts as large, and shrinks when it is compressed.
static LARGE: LazyLock<Vec<u8>> = LazyLock::new(|| (0..3_u32 << 20).map(|n| (n % 251 + n / 70_000) as u8).collect());

async fn add_node(server: &Server, name: &str, compile: &str, settings: &str) {
    let annotations = json!({"dhow.dev/compile": compile, "dhow.dev/code-settings": settings});
    let object = json!({"metadata": {"name": name, "annotations": annotations}});
    node(server, name).create("/api/v1/nodes", &object).await.unwrap();
}

/// Returns the status, the bytes that were sent, and the plain body.
async fn download(client: &Client, path: &str) -> (u16, usize, Bytes) {
    let (head, body) = client.stream(Method::GET, path, "*/*", None).await.unwrap().into_parts();
    let sent = body.collect().await.unwrap().to_bytes();
    let (status, length) = (head.status.as_u16(), sent.len());
    let plain = compressed::decode(http::Response::from_parts(head, http_body_util::Full::new(sent))).unwrap();
    (status, length, plain.into_body().collect().await.unwrap().to_bytes())
}

#[tokio::test]
async fn a_node_with_a_compiler_gets_code_only_if_another_node_shares_it() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path(), Some(backwards(Arc::default()))).await;
    let agent = node(&server, "n1");
    let optional = async |program: &'static [u8]| {
        let path = format!("{}?settings=1-x&optional=true", digest(program));
        ask(&agent, Method::POST, &path, program).await.status.as_u16()
    };
    for (name, settings, expected) in [("n1", "1-x", 409), ("n2", "1-y", 409), ("n3", "", 409), ("n4", "1-x", 200)] {
        add_node(&server, name, "here", settings).await;
        assert_eq!(optional(b"program").await, expected, "{name}");
    }
    assert_eq!(optional(b"down").await, 409, "a fault of the control node leaves the work to the node");
    server.stop().await;
}

#[tokio::test]
async fn a_pushed_program_is_compiled_unasked_and_travels_compressed() {
    let dir = tempfile::tempdir().unwrap();
    let asked = Arc::new(Mutex::new(Vec::new()));
    let server = start(dir.path(), Some(backwards(asked.clone()))).await;
    let (admin, agent, program) = (admin(&server), node(&server, "n1"), digest(&LARGE));
    add_node(&server, "n1", "control-node", "1-x").await;
    add_node(&server, "n2", "here", "1-y").await;
    push(&admin, "small", "1", b"program").await;
    push(&admin, "dhow-dev/a", "1", &LARGE[1..]).await;
    push(&admin, "large", "1", &LARGE).await;
    let is_done = || {
        let names = std::fs::read_dir(dir.path().join("compiled")).unwrap().map(|entry| entry.unwrap().file_name());
        names.filter(|name| name.to_string_lossy().contains("zstd")).count() == 2
    };
    let deadline = Deadline::new("the compressed program and its code");
    while !is_done() {
        deadline.check();
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(*asked.lock().unwrap(), ["1-x"]);
    let code: Vec<u8> = LARGE.iter().rev().copied().collect();
    let layer_path = format!("/v2/large/blobs/{program}?");
    let code_path = format!("/dhow/v1/compiled/{program}?settings=1-x&");
    for (client, path, whole) in [(&admin, layer_path, &*LARGE), (&agent, code_path, &code)] {
        for (offset, status) in [(0, 200), (1_234_567, 206)] {
            let (found, sent, plain) = download(client, &format!("{path}offset={offset}&encoding=zstd")).await;
            assert!(found == status && sent < 100_000 && plain == whole[offset..], "{path} {offset}: {found}, {sent}");
        }
        assert_eq!(download(client, &path).await.1, whole.len(), "a released agent gets plain bytes");
    }
    let answer = ask(&agent, Method::GET, &format!("{program}?settings=%2Bzstd"), b"").await;
    assert_eq!(answer.status, 400, "a node cannot read layers as code");
    server.stop().await;
}

#[tokio::test]
async fn an_upload_may_be_compressed_within_the_limit_of_a_program() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path(), Some(backwards(Arc::default()))).await;
    let (agent, program) = (node(&server, "n1"), digest(b"program"));
    let answer = ask(&agent, Method::POST, &format!("{program}?settings=1-x&source=registry"), b"").await;
    assert_eq!(answer.headers["accept-encoding"], "zstd");
    let huge = compressed::compress_piece(&vec![0; 1 << 20]).unwrap().repeat(257);
    for (body, status) in
        [(huge, 413), (b"program".to_vec(), 400), (compressed::compress_piece(b"program").unwrap(), 200)]
    {
        let answer = ask(&agent, Method::POST, &format!("{program}?settings=1-x&source=zstd"), body.leak()).await;
        assert_eq!(answer.status, status, "{:?}", answer.body);
    }
    assert_eq!(std::fs::read_dir(dir.path().join("compiled")).unwrap().count(), 1);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_share_one_compilation_and_outlast_its_member() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let asked = [(); 3].map(|()| Arc::new(Mutex::new(Vec::new())));
    let mut servers: Vec<Server> = Vec::new();
    for (number, (dir, asked)) in dirs.iter().zip(&asked).enumerate() {
        let name = format!("m{number}");
        let mut config = crate::trio::config(dir.path(), &name, anywhere());
        config.compile = Some(backwards(asked.clone()));
        if let Some(first) = servers.first() {
            config.join =
                Some(Join { server: first.url(), token: first.create_member_token(Some(&name)).await.unwrap() });
        }
        servers.push(Server::start(config).await.unwrap());
    }
    let compile_on_all = async |servers: &[Server], program: &str| {
        for server in servers {
            let path = format!("{}?settings=1-x&source=registry", digest(program.as_bytes()));
            let answer = ask(&admin(server), Method::POST, &path, b"").await;
            assert_eq!(vouched(server, &digest(program.as_bytes()), &answer).len(), program.len());
        }
    };
    // A join does not wait until every member has heard of it.
    for server in &servers {
        until(&admin(server), "/dhow/v1/members", |list| list["members"].as_array().is_some_and(|all| all.len() == 3))
            .await;
    }
    // Followers have no link to each other, and would disagree about a third of the programs if that counted.
    let deadline = Deadline::new("twenty programs in a row that were compiled once");
    let mut in_a_row = 0;
    for round in 0.. {
        deadline.check();
        let program: &str = format!("program {round}").leak();
        for (server, asked) in servers.iter().zip(&asked) {
            push(&admin(server), "app", "1", program.as_bytes()).await;
            asked.lock().unwrap().clear();
        }
        compile_on_all(&servers, program).await;
        let counts = asked.each_ref().map(|asked| asked.lock().unwrap().len());
        // A busy machine can make a member look silent for a moment.
        in_a_row = if counts.iter().sum::<usize>() == 1 { in_a_row + 1 } else { 0 };
        if in_a_row == 20 {
            servers.remove(counts.iter().position(|count| *count == 1).unwrap()).stop().await;
            compile_on_all(&servers, program).await;
            break;
        }
    }
    for server in servers {
        server.stop().await;
    }
}

#[tokio::test]
async fn a_long_compilation_delays_no_other_namespace_and_no_node_with_a_compiler() {
    let dir = tempfile::tempdir().unwrap();
    let (began, mut beginnings) = tokio::sync::mpsc::unbounded_channel();
    let (finish, finished) = std::sync::mpsc::channel::<()>();
    let finished = Mutex::new(finished);
    let compile = Compile::new(move |job: &CompileJob| {
        if job.digest == digest(&LARGE) {
            began.send(()).unwrap();
            finished.lock().unwrap().recv().unwrap_err();
        }
        std::fs::write(&job.code, "code").unwrap();
        Ok("command".to_owned())
    });
    let server = start(dir.path(), Some(compile)).await;
    add_node(&server, "n1", "control-node", "1-x").await;
    let agent = node(&server, "n1");
    let request = async |program: &'static [u8], more: &str| {
        let path = format!("{}?settings=1-x&{more}", digest(program));
        ask(&agent, Method::POST, &path, program).await.status.as_u16()
    };
    let others = async {
        beginnings.recv().await;
        let statuses =
            [request(&LARGE[1..], "namespace=b").await, request(&LARGE[2..], "namespace=a&optional=true").await];
        drop(finish);
        statuses
    };
    let both =
        tokio::time::timeout(Duration::from_secs(60), async { tokio::join!(request(&LARGE, "namespace=a"), others) });
    assert_eq!(both.await.unwrap(), (200, [200, 409]));
    server.stop().await;
}
