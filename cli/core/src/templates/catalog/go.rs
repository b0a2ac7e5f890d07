//! The templates in Go.

use super::*;

const GO: Layer = &[Source { path: ".gitignore.in", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/templates/base/.gitignore.in")) }, Source { path: "go.mod.in", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/templates/base/go.mod.in")) }];
const HELLO: Layer = &[Source { path: "app.go", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/templates/http/app.go")) }, Source { path: "app_test.go", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/templates/http/app_test.go")) }];
const NOTES: Layer = &[Source { path: "app.go", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/templates/notes/app.go")) }, Source { path: "app_test.go", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/templates/notes/app_test.go")) }];
const SERVER: Layer = &[Source { path: "main.go", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/templates/server/main.go")) }];
const BUILD: Layer = &[Source { path: "dhow.toml", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/templates/base/dhow.toml")) }];

// Only `TRIGGERS` is still copied into new projects. `dhow refresh` serves the others to those of earlier releases.
const NETWORK: Adapter = Adapter {
    name: "go-net",
    layers: &[
        &[Source { path: "internal/wasmnet/wasmnet.go", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/released/internal/wasmnet/wasmnet.go")) }, Source { path: "internal/wasmnet/native.go", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/released/internal/wasmnet/native.go")) }],
        &[Source { path: "internal/wasmnet/explain_wasip1.go", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/released/internal/wasmnet/explain_wasip1.go")) }, Source { path: "internal/wasmnet/lookup_wasip1.go", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/released/internal/wasmnet/lookup_wasip1.go")) }],
        &[Source { path: "internal/wasmnet/node_wasip1.go", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/released/internal/wasmnet/node_wasip1.go")) }, Source { path: "internal/wasmnet/socket_wasip1.go", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/released/internal/wasmnet/socket_wasip1.go")) }],
    ],
    unrecorded: None,
};

const SQLITE_DRIVER: Adapter = Adapter {
    name: "go-sqlite",
    layers: &[
        &[Source { path: "internal/sqlite/statements.go", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/runtime/std/dhow/sqlite/statements.go")) }],
        &[Source { path: "internal/sqlite/driver_wasip1.go", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/released/internal/sqlite/driver_wasip1.go")) }, Source { path: "internal/sqlite/values_wasip1.go", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/runtime/std/dhow/sqlite/values_wasip1.go")) }],
    ],
    unrecorded: None,
};

const HANDLER: Adapter = Adapter {
    name: "go",
    layers: &[
        &[Source { path: "internal/wasmhttp/doc.go", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/runtime/std/dhow/wasmhttp/doc.go")) }, Source { path: "internal/wasmhttp/http_wasip1.go", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/runtime/std/dhow/wasmhttp/http_wasip1.go")) }, Source { path: "internal/wasmhttp/memory_wasip1.go", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/runtime/std/dhow/wasmhttp/memory_wasip1.go")) }],
    ],
    unrecorded: Some(Unrecorded {
        sign: ("internal/wasmhttp/http_wasip1.go", "package wasmhttp"),
        files: &[
            ("internal/wasmhttp/doc.go", "a3680b03c97cb541"),
            ("internal/wasmhttp/http_wasip1.go", "7b203cdd17e36bda"),
            ("internal/wasmhttp/memory_wasip1.go", "749f86dc55cb2e76"),
        ],
    }),
};

const TRIGGERS: Adapter = Adapter {
    name: "go-triggers",
    layers: &[
        &[Source { path: "internal/spin/doc.go", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/runtime/spin/doc.go")) }, Source { path: "internal/spin/memory_wasip1.go", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/runtime/spin/memory_wasip1.go")) }, Source { path: "internal/spin/triggers_wasip1.go", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/runtime/spin/triggers_wasip1.go")) }],
        &[Source { path: "internal/spin/http_wasip1.go", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/runtime/spin/http_wasip1.go")) }, Source { path: "internal/spin/sqlite_wasip1.go", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/runtime/spin/sqlite_wasip1.go")) }],
    ],
    unrecorded: None,
};

const HTTP: Template = Template {
    kind: "http",
    language: Some("go"),
    about: "An HTTP service in Go, with `net/http`. It needs only the standard Go toolchain.",
    source: "app.go",
    test: "go test ./...",
    memory: "256Mi",
    wasi_version: None,
    reuses_instances: false,
    adapters: &[&NETWORK],
    layers: &[GO, BUILD, SERVER, HELLO, DEPLOYMENT, SERVICE],
};

pub(super) const TEMPLATES: &[Template] = &[
    HTTP,
    Template {
        kind: "postgres",
        about: "A notes service in Go, with pgx and PostgreSQL.",
        layers: &[
            &[Source { path: ".gitignore.in", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/templates/base/.gitignore.in")) }],
            &[Source { path: "database.go", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/templates/postgres/database.go")) }, Source { path: "go.mod.in", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/templates/postgres/go.mod.in")) }, Source { path: "go.sum", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/templates/postgres/go.sum")) }],
            BUILD,
            SERVER,
            NOTES,
            POSTGRES,
            POSTGRES_MIGRATIONS,
            SERVICE,
        ],
        ..HTTP
    },
    Template {
        kind: "sqlite",
        about: "A notes service in Go, with `database/sql` and the node's SQLite.",
        adapters: &[&NETWORK, &SQLITE_DRIVER],
        layers: &[
            &[Source { path: ".gitignore.in", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/templates/base/.gitignore.in")) }],
            &[Source { path: "database.go", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/templates/sqlite/database.go")) }, Source { path: "go.mod.in", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/templates/sqlite/go.mod.in")) }, Source { path: "go.sum", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/templates/sqlite/go.sum")) }],
            BUILD,
            SERVER,
            NOTES,
            SQLITE,
            SERVICE,
        ],
        ..HTTP
    },
    Template {
        kind: "handler",
        about: "An HTTP handler in Go, which the node calls for each request. It has no sockets.",
        reuses_instances: true,
        adapters: &[&HANDLER],
        layers: &[GO, HELLO, &[Source { path: "dhow.toml", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/templates/handler/dhow.toml")) }, Source { path: "main.go", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/templates/handler/main.go")) }], DEPLOYMENT, SERVICE],
        ..HTTP
    },
    Template {
        kind: "cron",
        about: "A scheduled job in Go, which runs every minute. It needs only the standard Go toolchain.",
        source: "main.go",
        memory: "64Mi",
        layers: &[GO, BUILD, &[Source { path: "main.go", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/templates/cron/main.go")) }, Source { path: "main_test.go", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/templates/cron/main_test.go")) }], CRON_JOB],
        ..HTTP
    },
    Template {
        kind: "gateway",
        about: "A gateway in Go that stores MQTT messages on its device and forwards them over HTTP. It needs only the \
                standard Go toolchain.",
        source: "main_wasip1.go",
        memory: "128Mi",
        adapters: &[&TRIGGERS],
        layers: &[
            &[Source { path: "go.mod.in", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/templates/base/go.mod.in")) }],
            &[Source { path: ".gitignore.in", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/templates/gateway/.gitignore.in")) }, Source { path: "spin.toml", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/templates/gateway/spin.toml")) }],
            &[Source { path: "main_wasip1.go", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/templates/gateway/main_wasip1.go")) }, Source { path: "outbox_wasip1.go", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/templates/gateway/outbox_wasip1.go")) }, Source { path: "reading.go", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/templates/gateway/reading.go")) }, Source { path: "reading_test.go", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/templates/gateway/reading_test.go")) }],
            GATEWAY,
        ],
        ..HTTP
    },
];
