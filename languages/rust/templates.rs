//! The templates in Rust.

use crate::templates::catalog::*;

const RUST: Layer = folder!("rust/templates/base");
const AXUM: Layer = folder!("rust/templates/axum");
/// The sample's work queue, and the settings that it is formatted with.
const CONTROLLER: Layer = &[
    Source { path: "src/controller.rs", text: include_str!("../../samples/operator/controller/src/controller.rs") },
    Source { path: "rustfmt.toml", text: include_str!("../../rustfmt.toml") },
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
    starts_in_root: false,
    adapters: &[],
    layers: &[RUST, AXUM, folder!("rust/templates/http"), DEPLOYMENT, SERVICE],
};

pub(super) const TEMPLATES: &[Template] = &[
    HTTP,
    Template {
        kind: "sqlite",
        about: "An HTTP service in Rust that keeps notes in SQLite, on a persistent volume. `GET /` lists the notes, \
                and `POST /` adds the request's body. It needs `rustup target add wasm32-wasip2`.",
        layers: &[RUST, AXUM, folder!("rust/templates/sqlite"), WIT_SQLITE, SQLITE, SERVICE],
        ..HTTP
    },
    Template {
        kind: "postgres",
        about: "An HTTP service in Rust that keeps notes in PostgreSQL. `GET /` lists the notes, and `POST /` adds the \
                request's body. It needs `rustup target add wasm32-wasip2`.",
        layers: &[RUST, AXUM, folder!("rust/templates/postgres"), WIT_POSTGRES, POSTGRES, POSTGRES_MIGRATIONS, SERVICE],
        ..HTTP
    },
    Template {
        kind: "cron",
        about: "A scheduled job in Rust, which runs every minute. It needs `rustup target add wasm32-wasip2`.",
        source: "src/main.rs",
        layers: &[RUST, folder!("rust/templates/cron"), CRON_JOB],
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
            folder!("rust/templates/operator"),
            CONTROLLER,
            WIT_IO,
            WIT_DHOW,
            folder!("common/templates/operator"),
        ],
        ..HTTP
    },
    Template {
        kind: "gateway",
        about: "A gateway in Rust that stores MQTT messages on its device and forwards them over HTTP. It needs \
                `rustup target add wasm32-wasip2`.",
        source: "src/lib.rs",
        memory: "32Mi",
        layers: &[RUST, folder!("rust/templates/gateway"), WIT_SQLITE, WIT_TRIGGERS, WIT_CONFIG, GATEWAY],
        ..HTTP
    },
];
