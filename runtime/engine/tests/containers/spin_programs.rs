//! Tests the forms in which Spin's SDKs have built programs: modules, older handlers and release candidates of WASI.

use dhow_runtime_contract::{ContainerSpec, EntryPoint, FaultReason, HttpServing, SpinComponent};
use http_body_util::{BodyExt, Full};

use crate::rig::{Net, guests, idle, load, memory_limit, output, rig, spec, start, until};

const AT: &str = "10.64.0.2:8080";

/// A module in the style of Spin's first SDKs. It responds to POST with the request's body, to PUT with the body of a
/// GET of the URL in the request's body or with the error's number as 400 + N, and to GET with a redirect to `/next`.
const FIRST_SDK: &str = r#"(module
    (import "wasi-outbound-http" "request" (func $send (param i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32)))
    (import "wasi_snapshot_preview1" "environ_sizes_get" (func $environment (param i32 i32) (result i32)))
    (memory (export "memory") 1)
    (func $constructors (drop (call $environment (i32.const 40) (i32.const 44))))
    (data (i32.const 0) "location/next")
    (data (i32.const 16) "\00\00\00\00\08\00\00\00\08\00\00\00\05\00\00\00")
    (func (export "_start") unreachable)
    (func (export "canonical_abi_realloc") (param i32 i32 i32 i32) (result i32)
        (call $constructors)
        (i32.shl (memory.grow (i32.add (i32.shr_u (local.get 3) (i32.const 16)) (i32.const 1))) (i32.const 16))
        (call $constructors))
    (func $respond (param $status i32) (param $body i32) (param $length i32) (result i32)
        (i32.store16 (i32.const 100) (local.get $status))
        (i32.store8 (i32.const 116) (i32.const 1))
        (i32.store (i32.const 120) (local.get $body))
        (i32.store (i32.const 124) (local.get $length))
        (i32.const 100))
    (func (export "handle-http-request")
        (param $method i32) (param $uri i32) (param $uri_length i32) (param i32 i32 i32 i32 i32)
        (param $body i32) (param $length i32) (result i32)
        (call $constructors)
        (if (i32.eq (local.get $method) (i32.const 1))
            (then (return (call $respond (i32.const 201) (local.get $body) (local.get $length)))))
        (if (i32.eq (local.get $method) (i32.const 2)) (then
            (call $send (i32.const 0) (local.get $body) (local.get $length) (i32.const 0) (i32.const 0) (i32.const 0)
                (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 200))
            (if (i32.load8_u (i32.const 200)) (then (return
                (call $respond (i32.add (i32.const 400) (i32.load8_u (i32.const 204))) (i32.const 0) (i32.const 0)))))
            (return (i32.const 204))))
        (if (i32.eq (local.get $method) (i32.const 3))
            (then (return (call $respond (i32.const 7) (i32.const 0) (i32.const 0)))))
        (if (i32.eq (local.get $uri_length) (i32.const 1)) (then
            (i32.store8 (i32.const 104) (i32.const 1))
            (i32.store (i32.const 108) (i32.const 16))
            (i32.store (i32.const 112) (i32.const 1))
            (return (call $respond (i32.const 302) (i32.const 0) (i32.const 0)))))
        (call $respond (i32.const 200) (local.get $uri) (local.get $uri_length))))"#;

async fn call(net: &Net, method: &str, path: &str, body: &str) -> (u16, String) {
    let (mut sender, _driver) = net.connect(AT).await;
    let request = http::Request::builder().method(method).uri(path).header("host", "test");
    let response = sender.send_request(request.body(Full::from(body.to_owned())).unwrap()).await.unwrap();
    let status = response.status().as_u16();
    (status, String::from_utf8(response.into_body().collect().await.unwrap().to_bytes().into()).unwrap())
}

#[tokio::test]
async fn a_handler_for_wasip1_runs_as_it_was_built() {
    let (net, program) = (Net::new(), load("spin_module").await);
    let container = start(&program, spec(&[]), net.pod(2));
    container.running().await.unwrap();
    assert_eq!(net.request(AT, "/path", "text").await, (200, "value text".to_owned()));
    until(|| output(&container).contains("handling /path")).await;
}

#[tokio::test]
async fn a_module_of_the_first_sdks_handles_and_sends_requests() {
    let (net, program) = (Net::new(), rig().load_wat(FIRST_SDK).await.unwrap());
    assert_eq!(program.entry(), EntryPoint::Http);
    let container = start(&program, spec(&[]), net.pod(2));
    container.running().await.unwrap();
    for (method, path, body, status, answer) in [
        ("GET", "/a?b=c", "", 200, "/a?b=c"),
        ("POST", "/", "text", 201, "text"),
        ("TRACE", "/", "", 405, ""),
        ("PUT", "/", "http://10.64.0.2:8080/there", 200, "/there"),
        ("PUT", "/", "http://10.64.0.2:8080/", 200, "/next"),
        ("PUT", "/", "ftp://10.64.0.2/", 402, ""),
        ("PUT", "/", "http://10.64.0.2:1/", 404, ""),
        ("DELETE", "/", "", 500, "the program failed; see its log\n"),
    ] {
        assert_eq!(call(&net, method, path, body).await, (status, answer.to_owned()), "{method} {path} {body}");
    }
    until(|| output(&container).contains("the response is invalid: its status is 7")).await;
    idle(&container).await;
}

#[tokio::test]
async fn a_buffered_body_counts_toward_the_memory_limit() {
    let (net, program) = (Net::new(), rig().load_wat(FIRST_SDK).await.unwrap());
    let container = start(&program, ContainerSpec { bounds: memory_limit(3 << 20), ..spec(&[]) }, net.pod(2));
    container.running().await.unwrap();
    assert_eq!(call(&net, "GET", "/small", &"x".repeat(1 << 10)).await.0, 200);
    // The guest's copy alone would fit.
    assert_eq!(call(&net, "GET", "/large", &"x".repeat(3 << 19)).await.0, 500);
    until(|| container.last_fault().is_some_and(|fault| fault.reason == FaultReason::OomKilled)).await;
    idle(&container).await;
}

/// Gives the outermost imports and exports of a component the version of a release candidate.
fn as_candidate(component: &[u8], (from, to): (&str, &str)) -> Vec<u8> {
    let text = wasmprinter::print_bytes(component).unwrap();
    let rename = |line: &str| match line.starts_with("  (import \"wasi:") || line.starts_with("  (export ") {
        true => line.replacen(&format!("@{from}\""), &format!("@{to}\""), 1),
        false => line.to_owned(),
    };
    let renamed = text.lines().map(rename).collect::<Vec<_>>().join("\n");
    assert!(renamed.matches(to).count() > 1);
    wat::parse_str(renamed).unwrap()
}

#[tokio::test]
async fn a_handler_for_the_release_candidate_of_0_3_runs() {
    let wasm = as_candidate(&std::fs::read(guests().join("http3.wasm")).unwrap(), ("0.3.0", "0.3.0-rc-2026-03-15"));
    let (net, program) = (Net::new(), rig().load_bytes(&wasm).await.unwrap());
    let container = start(&program, spec(&[]), net.pod(2));
    container.running().await.unwrap();
    assert_eq!(net.request(AT, "/fetch?10.64.0.2:8080/count", "").await, (200, "200 1".to_owned()));
}

#[tokio::test]
async fn a_program_may_import_a_candidate_beside_its_release() {
    let import = |version| {
        format!(r#"(import "wasi:random/random@{version}" (instance (export "get-random-u64" (func (result u64)))))"#)
    };
    let imports = ["0.2.0-rc-2023-11-10", "0.2.0", "0.3.0-rc-2026-03-15", "0.3.0"].map(import).concat();
    let run = r#"(core module $m (func (export "run") (result i32) (i32.const 0))) (core instance $m (instantiate $m))
        (func $run (result (result)) (canon lift (core func $m "run")))
        (instance $run (export "run" (func $run))) (export "wasi:cli/run@0.2.0-rc-2023-11-10" (instance $run))"#;
    let program = rig().load_wat(&format!("(component {imports} {run})")).await.unwrap();
    assert_eq!(start(&program, spec(&[]), Net::new().pod(2)).wait().await.code, 0);
}

#[tokio::test]
async fn a_module_for_spin_2_0_handles_and_sends_requests() {
    let text = include_str!("spin_programs/candidate.wat").replace("@RC", "@0.2.0-rc-2023-10-18");
    let (mut module, mut resolve) = (wat::parse_str(text).unwrap(), wit_parser::Resolve::default());
    let package = resolve.push_str("candidate.wit", include_str!("spin_programs/candidate.wit")).unwrap();
    let world = resolve.select_world(&[package], None).unwrap();
    wit_component::embed_component_metadata(&mut module, &resolve, world, wit_component::StringEncoding::UTF8).unwrap();
    let net = Net::new();
    start(&rig().load_wat(FIRST_SDK).await.unwrap(), spec(&[]), net.pod(3)).running().await.unwrap();
    let container = start(&rig().load_bytes(&module).await.unwrap(), spec(&[]), net.pod(2));
    container.running().await.unwrap();
    assert_eq!(call(&net, "GET", "/", "").await, (201, "host".to_owned()), "{}", output(&container));
}

/// Prints its input, then its arguments and its environment.
const WAGI: &str = r#"(module
    (import "wasi_snapshot_preview1" "fd_read" (func $read (param i32 i32 i32 i32) (result i32)))
    (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
    (import "wasi_snapshot_preview1" "args_get" (func $arguments (param i32 i32) (result i32)))
    (import "wasi_snapshot_preview1" "environ_get" (func $environment (param i32 i32) (result i32)))
    (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
    (memory (export "memory") 1)
    (data (i32.const 0) "\00\04\00\00\00\08\00\00")
    (func (export "_start")
        (drop (call $read (i32.const 0) (i32.const 0) (i32.const 1) (i32.const 8)))
        (drop (call $arguments (i32.const 16) (i32.const 1100)))
        (drop (call $environment (i32.const 16) (i32.const 1200)))
        (call $exit (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 8)))))"#;

#[tokio::test]
async fn wagi_runs_a_command_for_each_request() {
    let (net, program) = (Net::of_clients(), rig().load_wat(WAGI).await.unwrap());
    let (routes, wagi_argv) = (vec!["/app/...".to_owned()], Some("x ${ARGS}".to_owned()));
    let spin = Some(SpinComponent { routes, wagi_argv, ..SpinComponent::default() }.into());
    let http = HttpServing { reuse: 10, ..HttpServing::default() };
    let container = start(&program, ContainerSpec { spin, http, ..spec(&[]) }, net.pod(2));
    container.running().await.unwrap();
    for (path, query) in [("/one", "a=1"), ("/two", "b")] {
        let (status, body) = call(&net, "PUT", &format!("/app{path}?{query}"), "Status: 202\n\nhi").await;
        let words: Vec<&str> = body.split('\0').filter(|word| !word.is_empty()).collect();
        assert_eq!((status, &words[..3]), (202, &["hi", "x", query][..]));
        for variable in [&format!("PATH_INFO={path}"), "REQUEST_METHOD=PUT", "SCRIPT_NAME=/app", "HTTP_HOST=test"] {
            assert!(words.contains(&variable), "{variable}: {words:?}");
        }
    }
    assert_eq!(call(&net, "PUT", "/app", "no headers").await.0, 500);
    until(|| output(&container).contains("the output of the Wagi program has no empty line")).await;
    idle(&container).await;
}
