//! An unchanged tokio service, and the builds that must be refused.

use crate::harness::{eventually, get_once, own_address, text};
use crate::project::Project;
use crate::tools::{self, LANGUAGES};
use dhow_testing::{CommandExt as _, Process, Server, ServerKind, ServerOptions};
use serde_json::json;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

const NEEDS: &[&str] = &[r#"test -x "$TOOLS/rust-app/server""#, r#"test -x "$WASI_SDK_PATH/bin/clang""#];
const KEEP_BUILDS: &str = r#"export CARGO_TARGET_DIR="$CACHE/target""#;
const HOST: &str = "host.dhow.internal";

/// Enters a project whose lock file rules out the socket2 that the edit of socket2 0.5 needs.
const CONFLICT: &str = r#"mkdir -p ../conflict/src; cd ../conflict; echo 'fn main() {}' >src/main.rs
    printf '[app]\nentry = "src/main.rs"\n' >dhow.toml
    printf '[package]\nname = "conflict"\nedition = "2024"\n[dependencies]\nsocket2 = "=0.6.1"
        old = { package = "socket2", version = "=0.5.10" }\n' >Cargo.toml"#;

/// Makes `rustc` report an older version.
const OLD_COMPILER: &str = r#"mkdir ../bin; printf '#!/bin/sh\necho rustc 1.99.0\n' >../bin/rustc; chmod +x ../bin/rustc
    export PATH="$PWD/../bin:$PATH""#;

/// Five times the processor time of a build without a cache.
const COLD_BUILD: Duration = Duration::from_secs(1400);

const CASES: [(&str, &str); 10] = [
    ("/", "hello"),
    ("/websocket", "1048576"),
    ("/https", "secure refused secure refused"),
    ("/postgres", "ABC"),
    ("/files", "packed\n"),
    ("/blocking", "sent in place"),
    ("/mqtt", "published"),
    ("/grpc", "SERVING"),
    ("/redis", "echoed"),
    ("/sqlite", "kept"),
];

#[test]
fn a_tokio_service_behaves_as_natively() {
    let Some(servers) = Servers::start() else { return };
    // With their times, unchanged sources are not compiled again.
    let copy = format!("cp -Rp '{LANGUAGES}/rust/tests/app' service");
    let ports = [&servers.postgres, &servers.redis, &servers.mqtt].map(Server::port);
    let needs = [super::NEEDS, NEEDS].concat();
    let Some(project) = Project::create(&copy, "service", &needs, &ports) else { return };
    if tools::wants_latest() {
        project.run("cargo update");
    }
    project.run(r#"mkdir cases/migrations; echo "SELECT date('now', 'localtime')" >cases/migrations/1.sql"#);
    let fingerprint = || project.run("find Cargo.* server cases -type f -exec cksum {} + | sort");
    let (before, cluster) = (fingerprint(), project.cluster());
    assert!(project.run("dhow init").contains("3000 (server/src/main.rs:"));
    project.edit("dhow.toml", "include = [", "commands = ['server/src/bin/probe.rs']\ninclude = ['ca.crt', ");
    std::fs::copy(servers.postgres.ca_file(), project.path("ca.crt")).unwrap();
    project.edit("k8s/service.yaml", "\nspec:", "\nspec:\n  type: NodePort");
    let data = servers.variables(HOST);
    let secret = json!({"apiVersion": "v1", "kind": "List", "items": [
        {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "service-env"}, "stringData": data},
        {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "service-db"}, "stringData": {"url": data["DATABASE_URL"]}},
    ]});
    cluster.dhow(&["apply", "-f", &cluster.manifest("secrets.json", &secret.to_string())]);
    let mut build = project.shell(&project.path(""), &format!("{KEEP_BUILDS}; dhow build"));
    let built = build.output_within(COLD_BUILD).unwrap();
    assert!(built.status.success(), "{}", text(&built.stderr));
    let again = project.run(&format!("{KEEP_BUILDS}; dhow deploy 2>&1"));
    assert!(!again.contains("   Compiling "), "{again}");
    assert!(again.contains("1.sql: SQLite's `localtime` is always UTC"), "{again}");
    assert!(tools::wants_latest() || !again.contains("Dhow's edits of"), "raise `tested` in crates.rs:\n{again}");
    assert_eq!(fingerprint(), before);
    let refusal = project.run(&format!("{KEEP_BUILDS}; {CONFLICT}; dhow build 2>&1 || true"));
    assert!(refusal.contains("too old for WASI: socket2@0.6.1\nhint: run `cargo update`"), "{refusal}");

    let natively = dhow_testing::reserve_address(own_address(&project.path(""))).unwrap();
    let mut command = project.shell(&project.path(""), r#"echo $$ >pid; exec "$TOOLS/rust-app/server" >log"#);
    command.env("HOST", natively.ip().to_string()).env("PORT", natively.port().to_string());
    let _native = Process::spawn(command.envs(servers.variables("127.0.0.1"))).unwrap();
    check(&project, natively, "cat log", "kill $(cat pid)");

    assert_eq!(project.run("dhow exec deployment/service -- probe"), "open\n");
    check(&project, cluster.node_port("service"), "dhow logs deployment/service", "dhow delete deployment service");
}

/// Runs the cases, and then stops the server during a request.
fn check(project: &Project, address: SocketAddr, logs: &str, stop: &str) {
    eventually(|| get_once(address, "/"));
    let curl = |path: &str| format!("curl --silent --max-time 120 --noproxy '*' http://{address}{path} || {logs}");
    let answers = CASES.map(|(path, _)| (path, project.run(&curl(path))));
    assert_eq!(answers, CASES.map(|(path, expected)| (path, expected.to_owned())), "see `{logs}`");
    let wait = format!("until {logs} | grep -q 'waiting for the signal'; do sleep 0.2; done");
    assert_eq!(project.run(&format!("{} & {wait}; {stop} >&2; wait", curl("/stop"))), "stopped");
}

struct Servers {
    postgres: Server,
    redis: Server,
    mqtt: Server,
}

impl Servers {
    fn start() -> Option<Self> {
        let postgres = Server::start_with(ServerKind::Postgres, ServerOptions { tls_name: Some(HOST), config: "" })?;
        Some(Self { postgres, redis: Server::start(ServerKind::Redis)?, mqtt: Server::start(ServerKind::Mosquitto)? })
    }

    fn variables(&self, host: &str) -> BTreeMap<&'static str, String> {
        let read = |file| std::fs::read_to_string(self.postgres.ca_file().with_file_name(file)).unwrap();
        BTreeMap::from([
            (
                "DATABASE_URL",
                format!("postgres://dhow:secret@{host}:{}/postgres?sslmode=verify-full", self.postgres.port()),
            ),
            ("REDIS_URL", format!("redis://{host}:{}", self.redis.port())),
            ("MQTT_HOST", host.to_owned()),
            ("MQTT_PORT", self.mqtt.port().to_string()),
            ("SSL_CERT_FILE", "ca.crt".to_owned()),
            ("CERTIFICATE", read("../server.crt")),
            ("KEY", read("../server.key")),
        ])
    }
}

#[test]
fn only_an_old_compiler_builds_no_server() {
    let create = r#"mkdir -p old/src; cd old
        printf '[package]\nname = "old"\nedition = "2024"\n[dependencies]\ntokio = { version = "=1.55.1", features = ["net", "rt"] }
            [profile.release]\nopt-level = 0\nstrip = true\n' >Cargo.toml
        echo 'fn main() { tokio::spawn(async { tokio::net::TcpListener::bind("127.0.0.1:80").await?.accept().await }); }' >src/main.rs"#;
    let Some(project) = Project::created_by(create, "old", super::NEEDS) else { return };
    project.run(&format!("{KEEP_BUILDS}; RUSTFLAGS='--cfg tokio_unstable' dhow build"));
    project.run("dhow init");
    let said = project.run(&format!("{OLD_COMPILER}; ! dhow build 2>&1"));
    assert!(said.contains("needs Rust 1.100 or newer, and this folder uses rustc 1.99.0"), "{said}");
}
