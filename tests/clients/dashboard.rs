//! Tests `dhow ui`: its guards with plain HTTP requests, and its pages in Chromium (`dashboard/web/tests`).

use crate::harness::{Cluster, DHOW, TIMEOUT, eventually, has_programs, text};
use dhow_testing::{CommandExt as _, Lines, Process, skip};
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const BROWSER_TIMEOUT: Duration = Duration::from_secs(600);
const WEBSOCKET: &str = "connection: upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\n\
    sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n";
const CONFIG_MAPS: &str = "/k8s/api/v1/namespaces/default/configmaps";

/// A running `dhow ui`.
struct Ui {
    _process: Process,
    lines: Lines,
    host: String,
    /// The token of the first link.
    token: String,
}

struct Answer {
    code: u16,
    head: String,
    body: Value,
}

impl Ui {
    fn start(cluster: &Cluster, flags: &[&str]) -> Self {
        let mut command = cluster.client();
        command.args(["ui", "--no-open", "--port", "0"]).args(flags);
        let (process, lines) = Process::with_lines("dhow ui", &mut command).unwrap();
        let link = lines.after("dashboard: http://");
        let (host, token) = link.split_once("/#token=").unwrap();
        Self { _process: process, lines, host: host.to_owned(), token: token.to_owned() }
    }

    /// The headers that a browser sends from the dashboard's own page.
    fn own_headers(&self) -> String {
        format!("host: {0}\r\norigin: http://{0}\r\n", self.host)
    }

    fn log_in(&self, token: &str) -> Answer {
        self.send("POST /ui/login", &self.own_headers(), &json!({"token": token}).to_string())
    }

    /// Logs in, and returns the headers of the page's requests.
    fn session_headers(&self) -> String {
        let session = self.log_in(&self.token).body["session"].take();
        format!("{}x-dhow-token: {}\r\n", self.own_headers(), session.as_str().unwrap())
    }

    fn send(&self, request: &str, headers: &str, body: &str) -> Answer {
        let mut stream = TcpStream::connect(&self.host).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let request = format!("{request} HTTP/1.1\r\n{headers}content-length: {}\r\n\r\n{body}", body.len());
        stream.write_all(request.as_bytes()).unwrap();
        let (mut reader, mut head) = (BufReader::new(stream), String::new());
        while reader.read_line(&mut head).unwrap() > 2 {}
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        reader.read_exact(&mut body).unwrap();
        Answer { code: head[9..12].parse().unwrap(), head, body: serde_json::from_slice(&body).unwrap_or_default() }
    }
}

#[test]
fn only_the_logged_in_page_reaches_the_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    let ui = Ui::start(&cluster, &[]);
    let (host, link_token) = (&ui.host, &ui.token);
    assert!(host.starts_with("127.0.0.1:"), "{host}");
    let port = host.split_once(':').unwrap().1;
    let login = json!({"token": link_token}).to_string();
    let foreign_page = format!("host: {host}\r\norigin: http://127.0.0.1:30080\r\n");
    assert_eq!(ui.send("POST /ui/login", &foreign_page, &login).code, 403);
    assert_eq!([ui.log_in("").code, ui.log_in(&"0".repeat(link_token.len())).code], [401, 401]);

    let session = ui.log_in(link_token).body["session"].as_str().unwrap().to_owned();
    assert_eq!(ui.log_in(link_token).body["reason"], "NoSession", "a link works once");
    let unused = ui.lines.after("#token=");

    let (own, token) = (ui.own_headers(), format!("x-dhow-token: {session}\r\n"));
    let socket = format!("{WEBSOCKET}sec-websocket-protocol: dhow.v1, dhow.token.{session}\r\n");
    let rebound = format!("host: rebound.example:{port}\r\norigin: http://rebound.example:{port}\r\n");
    let (list, create) = (format!("GET {CONFIG_MAPS}"), format!("POST {CONFIG_MAPS}"));
    for (request, headers, code) in [
        (&*list, format!("{own}{token}"), 200),
        (&list, format!("host: localhost:{port}\r\n{token}"), 200),
        ("GET /ui/streams", format!("{own}{socket}"), 101),
        ("GET /r/core/v1/configmaps/default/a.b", format!("host: {host}\r\n"), 200),
        ("GET /assets/missing.js", own.clone(), 404),
        ("GET /", rebound.clone(), 403),
        (&list, format!("{rebound}{token}"), 403),
        (&list, format!("host: 127.0.0.1:1\r\n{token}"), 403),
        (&list, format!("{foreign_page}{token}"), 403),
        (&create, format!("host: {host}\r\n{token}"), 403),
        (&create, format!("host: {host}\r\norigin: null\r\n{token}"), 403),
        ("GET /ui/streams", format!("{foreign_page}{socket}"), 403),
        ("GET /ui/streams", format!("host: {host}\r\n{socket}"), 403),
        (&list, own.clone(), 401),
        (&list, format!("{own}x-dhow-token: {link_token}\r\n"), 401),
        (&list, format!("{own}x-dhow-token: {unused}\r\n"), 401),
        (&list, format!("{own}cookie: x-dhow-token={session}\r\n"), 401),
        ("GET /ui/info", own.clone(), 401),
        ("POST /ui/upload?name=a", own.clone(), 401),
        ("GET /ui/streams", format!("{own}{WEBSOCKET}"), 401),
        ("GET /ui/exec?namespace=a&pod=b", format!("{own}{WEBSOCKET}"), 401),
    ] {
        let answer = ui.send(request, &headers, "");
        assert_eq!(answer.code, code, "{request}\n{headers}{}", answer.body);
        assert!(answer.head.contains("default-src 'self';") && answer.head.contains("frame-ancestors 'none'"));
        assert!(!answer.head.contains("set-cookie") && !answer.head.contains("access-control"), "{}", answer.head);
    }
    assert_eq!(ui.log_in(&unused).code, 200, "the next link works");

    let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"}).to_string();
    let user = |more: &str| {
        let request = "POST /k8s/apis/authentication.k8s.io/v1/selfsubjectreviews";
        ui.send(request, &format!("{own}{token}{more}"), &review).body["status"]["userInfo"]["username"].take()
    };
    assert_eq!(user("impersonate-user: eve\r\nauthorization: Bearer x\r\n").as_str(), Some(user("").as_str().unwrap()));
}

#[test]
fn a_pods_own_pages_are_never_served() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    cluster.dhow(&["run", "web", "--image", "samples/hello-http/hello-http.wasm", "--internal"]);
    let ui = Ui::start(&cluster, &[]);
    let headers = ui.session_headers();
    let pods = "/k8s/api/v1/namespaces/default/pods";
    let pod = eventually(|| {
        let list = ui.send(&format!("GET {pods}"), &headers, "").body;
        list["items"][0]["metadata"]["name"].as_str().map(str::to_owned).ok_or(list.to_string())
    });
    for path in [
        format!("{pods}/{pod}:8080/proxy/"),
        format!("{pods}/{pod}:8080/proxy/index.html"),
        format!("{pods}/{pod}:8080/%70roxy"),
        "/k8s/api/v1/namespaces/default/services/web:8080/proxy".to_owned(),
        "/k8s/api/v1/nodes/dhow-1/proxy/metrics".to_owned(),
    ] {
        let answer = ui.send(&format!("GET {path}"), &headers, "");
        assert!(answer.body["message"].as_str().is_some_and(|text| text.contains("does not pass on")), "{path}");
    }
    let log = ui.send(&format!("GET {pods}/{pod}/log"), &format!("{headers}accept: text/html, */*\r\n"), "");
    assert!(log.head.contains("content-type: text/plain") && log.head.contains("nosniff"), "{}", log.head);
}

#[test]
fn read_only_refuses_changes_uploads_and_shells() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    let (full, read_only) = (Ui::start(&cluster, &[]), Ui::start(&cluster, &["--read-only"]));
    let (full_headers, headers) = (full.session_headers(), read_only.session_headers());
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}}).to_string();
    for (request, more, body, code) in [
        (format!("POST {CONFIG_MAPS}"), "", &*map, 201),
        (format!("PUT {CONFIG_MAPS}/a"), "", &map, 200),
        (format!("PATCH {CONFIG_MAPS}/a"), "content-type: application/merge-patch+json\r\n", "{}", 200),
        (format!("DELETE {CONFIG_MAPS}/a"), "", "", 200),
        ("POST /ui/upload?namespace=default&name=a".to_owned(), "", "not WebAssembly", 422),
        ("POST /ui/fleet?operation=undo&name=a&revision=1".to_owned(), "", "", 404),
        ("GET /ui/exec?namespace=default&pod=a".to_owned(), WEBSOCKET, "", 101),
    ] {
        assert_eq!(read_only.send(&request, &format!("{headers}{more}"), body).body["reason"], "ReadOnly", "{request}");
        assert_eq!(full.send(&request, &format!("{full_headers}{more}"), body).code, code, "{request}");
    }
    assert_eq!(read_only.send(&format!("GET {CONFIG_MAPS}"), &headers, "").code, 200);
}

#[test]
fn the_pages_work_in_chromium() {
    let web = Path::new(env!("CARGO_MANIFEST_DIR")).join("../dashboard/web");
    if !has_programs(&["node", "chromium"]) {
        return;
    }
    if !web.join("node_modules/playwright-core").exists() {
        return skip("Playwright is not installed: run `npm ci` in `dashboard/web`");
    }
    let mut node = Command::new("node");
    node.arg("tests/pages.test.mjs").current_dir(web).env("DHOW", DHOW);
    let output = node.output_within(BROWSER_TIMEOUT).unwrap();
    assert!(output.status.success(), "{}\n{}", text(&output.stdout), text(&output.stderr));
}
