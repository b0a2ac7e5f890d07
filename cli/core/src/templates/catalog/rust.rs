//! The templates in Rust.

use super::*;

const RUST: Layer = &[Source { path: ".gitignore.in", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/rust/templates/base/.gitignore.in")) }];
const AXUM: Layer = &[Source { path: "src/main.rs", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/rust/templates/axum/src/main.rs")) }];
/// The sample's work queue, and the settings that it is formatted with.
const CONTROLLER: Layer = &[
    Source {
        path: "src/controller.rs",
        text: include_str!("../../../../../samples/operator/controller/src/controller.rs"),
    },
    Source { path: "rustfmt.toml", text: include_str!("../../../../../rustfmt.toml") },
];

const HTTP: Template = Template {
    kind: "http",
    language: Some("rust"),
    about: "An HTTP service in Rust, with axum. It needs `rustup target add wasm32-wasip2`.",
    source: "src/app.rs",
    test: "cargo test",
    memory: "64Mi",
    wasi_version: None,
    reuses_instances: true,
    adapters: &[],
    layers: &[RUST, AXUM, &[Source { path: "Cargo.toml.in", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/rust/templates/http/Cargo.toml.in")) }, Source { path: "src/app.rs", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/rust/templates/http/src/app.rs")) }], DEPLOYMENT, SERVICE],
};

pub(super) const TEMPLATES: &[Template] = &[
    HTTP,
    Template {
        kind: "sqlite",
        about: "An HTTP service in Rust that keeps notes in SQLite, on a persistent volume. `GET /` lists the notes, \
                and `POST /` adds the request's body. It needs `rustup target add wasm32-wasip2`.",
        layers: &[
            RUST,
            AXUM,
            &[Source { path: "Cargo.toml.in", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/rust/templates/sqlite/Cargo.toml.in")) }, Source { path: "src/app.rs", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/rust/templates/sqlite/src/app.rs")) }, Source { path: "wit/world.wit", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/rust/templates/sqlite/wit/world.wit")) }],
            WIT_SQLITE,
            SQLITE,
            SERVICE,
        ],
        ..HTTP
    },
    Template {
        kind: "postgres",
        about: "An HTTP service in Rust that keeps notes in PostgreSQL. `GET /` lists the notes, and `POST /` adds the \
                request's body. It needs `rustup target add wasm32-wasip2`.",
        layers: &[
            RUST,
            AXUM,
            &[Source { path: "Cargo.toml.in", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/rust/templates/postgres/Cargo.toml.in")) }, Source { path: "build.rs", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/rust/templates/postgres/build.rs")) }, Source { path: "src/app.rs", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/rust/templates/postgres/src/app.rs")) }, Source { path: "wit/world.wit", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/rust/templates/postgres/wit/world.wit")) }],
            WIT_POSTGRES,
            POSTGRES,
            POSTGRES_MIGRATIONS,
            SERVICE,
        ],
        ..HTTP
    },
    Template {
        kind: "cron",
        about: "A scheduled job in Rust, which runs every minute. It needs `rustup target add wasm32-wasip2`.",
        source: "src/main.rs",
        layers: &[RUST, &[Source { path: "Cargo.toml.in", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/rust/templates/cron/Cargo.toml.in")) }, Source { path: "src/main.rs", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/rust/templates/cron/src/main.rs")) }], CRON_JOB],
        ..HTTP
    },
    Template {
        kind: "operator",
        about: "An operator in Rust that keeps a ConfigMap for each `Greeting`. While it runs, edit \
                `k8s/greeting.yaml` and look at `dhow get configmap {{name}}-example -o yaml`. It needs \
                `rustup target add wasm32-wasip2`.",
        source: "src/main.rs",
        layers: &[
            RUST,
            &[Source { path: "Cargo.toml.in", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/rust/templates/operator/Cargo.toml.in")) }, Source { path: "src/main.rs", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/rust/templates/operator/src/main.rs")) }, Source { path: "wit/world.wit", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/rust/templates/operator/wit/world.wit")) }],
            CONTROLLER,
            WIT_IO,
            WIT_DHOW,
            &[Source { path: "k8s/crd.yaml", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/common/templates/operator/k8s/crd.yaml")) }, Source { path: "k8s/greeting.yaml", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/common/templates/operator/k8s/greeting.yaml")) }, Source { path: "k8s/operator.yaml", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/common/templates/operator/k8s/operator.yaml")) }],
        ],
        ..HTTP
    },
    Template {
        kind: "gateway",
        about: "A gateway in Rust that stores MQTT messages on its device and forwards them over HTTP. It needs \
                `rustup target add wasm32-wasip2`.",
        source: "src/lib.rs",
        memory: "32Mi",
        layers: &[
            RUST,
            &[Source { path: "Cargo.toml.in", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/rust/templates/gateway/Cargo.toml.in")) }, Source { path: "spin.toml", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/rust/templates/gateway/spin.toml")) }, Source { path: "wit/world.wit", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/rust/templates/gateway/wit/world.wit")) }],
            &[Source { path: "src/lib.rs", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/rust/templates/gateway/src/lib.rs")) }, Source { path: "src/outbox.rs", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/rust/templates/gateway/src/outbox.rs")) }, Source { path: "src/reading.rs", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/rust/templates/gateway/src/reading.rs")) }],
            WIT_SQLITE,
            WIT_TRIGGERS,
            WIT_CONFIG,
            GATEWAY,
        ],
        ..HTTP
    },
];
