//! The templates in Go.

use crate::templates::catalog::*;

const GO: Layer = layer!("go/templates/base": ".gitignore.in", "go.mod.in");
const HELLO: Layer = folder!("go/templates/http");
const NOTES: Layer = folder!("go/templates/notes");
const SERVER: Layer = folder!("go/templates/server");
const BUILD: Layer = layer!("go/templates/base": "dhow.toml");

// Only `TRIGGERS` is still copied into new projects. `dhow refresh` serves the others to those of earlier releases.
const NETWORK: Adapter = Adapter {
    name: "go-net",
    layers: &[
        layer!("go/released": "internal/wasmnet/wasmnet.go", "internal/wasmnet/native.go"),
        layer!("go/released": "internal/wasmnet/explain_wasip1.go", "internal/wasmnet/lookup_wasip1.go"),
        layer!("go/released": "internal/wasmnet/node_wasip1.go", "internal/wasmnet/socket_wasip1.go"),
    ],
    except: &[],
    unrecorded: None,
};

const SQLITE_DRIVER: Adapter = Adapter {
    name: "go-sqlite",
    layers: &[
        layer!("go/runtime/std/dhow" => "internal/": "sqlite/statements.go"),
        layer!("go/released": "internal/sqlite/driver_wasip1.go"),
        layer!("go/runtime/std/dhow" => "internal/": "sqlite/values_wasip1.go"),
    ],
    except: &[],
    unrecorded: None,
};

const HANDLER: Adapter = Adapter {
    name: "go",
    layers: &[folder!("go/runtime/std/dhow/wasmhttp" => "internal/wasmhttp/")],
    except: &[],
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
        layer!("go/runtime/spin" => "internal/spin/": "doc.go", "memory_wasip1.go", "triggers_wasip1.go"),
        folder!("go/runtime/spin" => "internal/spin/"),
    ],
    except: &[],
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
    // Without `workingDir`, the node stops a Go program that may rely on starting in its first mount.
    starts_in_root: true,
    adapters: &[&NETWORK],
    layers: &[GO, BUILD, SERVER, HELLO, DEPLOYMENT, SERVICE],
};

pub(super) const TEMPLATES: &[Template] = &[
    HTTP,
    Template {
        kind: "postgres",
        about: "A notes service in Go, with pgx and PostgreSQL.",
        layers: &[
            layer!("go/templates/base": ".gitignore.in"),
            folder!("go/templates/postgres"),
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
            layer!("go/templates/base": ".gitignore.in"),
            folder!("go/templates/sqlite"),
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
        layers: &[GO, HELLO, folder!("go/templates/handler"), DEPLOYMENT, SERVICE],
        ..HTTP
    },
    Template {
        kind: "cron",
        about: "A scheduled job in Go, which runs every minute. It needs only the standard Go toolchain.",
        source: "main.go",
        memory: "64Mi",
        layers: &[GO, BUILD, folder!("go/templates/cron"), CRON_JOB],
        ..HTTP
    },
    Template {
        kind: "gateway",
        about: "A gateway in Go that stores MQTT messages on its device and forwards them over HTTP. It needs only the \
                standard Go toolchain.",
        source: "main_wasip1.go",
        memory: "128Mi",
        starts_in_root: false,
        adapters: &[&TRIGGERS],
        layers: &[layer!("go/templates/base": "go.mod.in"), folder!("go/templates/gateway"), GATEWAY],
        ..HTTP
    },
];
