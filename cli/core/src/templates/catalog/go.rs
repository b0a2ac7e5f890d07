//! The templates in Go.

use super::*;

const GO: Layer = layer!("go": ".gitignore.in", "go.mod.in");

const ADAPTER: Adapter = Adapter {
    name: "go",
    layers: &[
        layer!("go/http": "internal/wasmhttp/doc.go", "internal/wasmhttp/http_wasip1.go", "internal/wasmhttp/memory_wasip1.go"),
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

const HTTP: Template = Template {
    kind: "http",
    language: Some("go"),
    about: "An HTTP service in Go, with `net/http`. It needs only the standard Go toolchain.",
    source: "app.go",
    test: "go test ./...",
    memory: "256Mi",
    wasi_version: None,
    reuses_instances: false,
    adapters: &[&ADAPTER],
    layers: &[
        GO,
        layer!("go/http": "app.go", "app_test.go", "dhow.toml", "main.go", "main_wasip1.go"),
        DEPLOYMENT,
        SERVICE,
    ],
};

pub(super) const TEMPLATES: &[Template] = &[
    HTTP,
    Template {
        kind: "cron",
        about: "A scheduled job in Go, which runs every minute. It needs only the standard Go toolchain.",
        source: "main.go",
        memory: "64Mi",
        adapters: &[],
        layers: &[GO, layer!("go/cron": "main.go", "main_test.go"), CRON_JOB],
        ..HTTP
    },
];
