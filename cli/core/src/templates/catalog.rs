//! The list of templates. Each consists of layers: groups of files that several templates can share.

/// An embedded file, with its path in the project.
pub(super) struct Source {
    pub(super) path: &'static str,
    pub(super) text: &'static str,
}

type Layer = &'static [Source];

pub(super) struct Template {
    pub(super) kind: &'static str,
    pub(super) language: Option<&'static str>,
    /// The README's first paragraph.
    pub(super) about: &'static str,
    /// The file to edit first.
    pub(super) source: &'static str,
    /// The command that runs the project's tests; empty if it has none.
    pub(super) test: &'static str,
    /// The container's memory limit.
    pub(super) memory: &'static str,
    /// Replaces [`WASI_VERSION`] in the project's interfaces, for a toolchain that accepts only its own version.
    pub(super) wasi_version: Option<&'static str>,
    pub(super) layers: &'static [Layer],
}

/// Embeds files from a directory below `cli/templates`.
macro_rules! layer {
    ($directory:literal: $($path:literal),+) => {
        &[$(Source { path: $path, text: include_str!(concat!("../../../templates/", $directory, "/", $path)) }),+]
    };
}

/// Embeds files from the repository's `wit` directory.
macro_rules! wit {
    ($($path:literal),+) => {
        &[$(Source { path: concat!("wit/", $path), text: include_str!(concat!("../../../../wit/", $path)) }),+]
    };
}

/// The version of the interfaces in `wit/deps`.
pub(super) const WASI_VERSION: &str = "0.2.12";
pub(super) const README: &str = include_str!("../../../templates/common/README.md");
pub(super) const README_TESTS: &str = include_str!("../../../templates/common/tests.md");

const WIT_IO: Layer = wit!("deps/clocks.wit", "deps/io.wit");
const WIT_WASI: Layer =
    wit!("deps/cli.wit", "deps/filesystem.wit", "deps/http.wit", "deps/random.wit", "deps/sockets.wit");
const WIT_DHOW: Layer = wit!("deps/kubernetes.wit", "deps/pod.wit");
const WIT_EXTRAS: Layer = wit!(
    "world.wit",
    "deps/README.md",
    "deps/blobstore.wit",
    "deps/config.wit",
    "deps/keyvalue-0.2.0-draft.wit",
    "deps/keyvalue.wit",
    "deps/logging.wit",
    "deps/serial.wit"
);
const WIT_P3: Layer = wit!(
    "0.3/world.wit",
    "0.3/deps/README.md",
    "0.3/deps/cli.wit",
    "0.3/deps/clocks.wit",
    "0.3/deps/filesystem.wit",
    "0.3/deps/http.wit",
    "0.3/deps/random.wit",
    "0.3/deps/sockets.wit"
);
pub(super) const WIT: &[Layer] = &[WIT_IO, WIT_WASI, WIT_DHOW, WIT_EXTRAS, WIT_P3];

const DEPLOYMENT: Layer = layer!("server": "k8s/deployment.yaml");
const SERVICE: Layer = layer!("service": "k8s/service.yaml");
const CRON_JOB: Layer = layer!("cron": "k8s/cronjob.yaml");
const GO: Layer = layer!("go": ".gitignore.in", "go.mod.in");
const RUST: Layer = layer!("rust": ".gitignore.in");
const AXUM: Layer = layer!("rust/axum": "src/main.rs");
const NODE: Layer = layer!("node": ".gitignore.in", "src/wasi.d.ts", "tsconfig.json", "wit/world.wit");
/// The sample's work queue, and the settings that it is formatted with.
const CONTROLLER: Layer = &[
    Source {
        path: "src/controller.rs",
        text: include_str!("../../../../samples/operator/controller/src/controller.rs"),
    },
    Source { path: "rustfmt.toml", text: include_str!("../../../../rustfmt.toml") },
];

const RUST_HTTP: Template = Template {
    kind: "http",
    language: Some("rust"),
    about: "An HTTP service in Rust, with axum. It needs `rustup target add wasm32-wasip2`.",
    source: "src/app.rs",
    test: "cargo test",
    memory: "64Mi",
    wasi_version: None,
    layers: &[RUST, AXUM, layer!("rust/http": "Cargo.toml.in", "src/app.rs"), DEPLOYMENT, SERVICE],
};

const JS_HTTP: Template = Template {
    kind: "http",
    language: Some("js"),
    about: "An HTTP service in JavaScript, with Hono. It needs Node.js 20 or newer.",
    source: "src/app.js",
    test: "npm install\nnpm test",
    memory: "256Mi",
    wasi_version: Some("0.2.10"),
    layers: &[
        NODE,
        layer!("js": "package.json", "src/app.js", "src/app.test.js", "src/main.js"),
        WIT_IO,
        WIT_WASI,
        DEPLOYMENT,
        SERVICE,
    ],
};

const PYTHON_HTTP: Template = Template {
    kind: "http",
    language: Some("python"),
    about: "An HTTP service in Python, with Flask. It needs Python 3.11 or newer, with `venv`.",
    source: "web.py",
    test: "dhow build   # creates .venv\n.venv/bin/python -m unittest",
    memory: "512Mi",
    wasi_version: None,
    layers: &[
        layer!("python": ".gitignore.in", "app.py", "pyproject.toml", "test_web.py", "wasi_wsgi.py", "web.py"),
        WIT_IO,
        WIT_WASI,
        WIT_DHOW,
        WIT_EXTRAS,
        DEPLOYMENT,
        SERVICE,
    ],
};

const GO_HTTP: Template = Template {
    kind: "http",
    language: Some("go"),
    about: "An HTTP service in Go, with `net/http`. It needs only the standard Go toolchain.",
    source: "app.go",
    test: "go test ./...",
    memory: "256Mi",
    wasi_version: None,
    layers: &[
        GO,
        layer!("go/http": "app.go", "app_test.go", "dhow.toml", "main.go", "main_wasip1.go"),
        layer!("go/http": "internal/wasmhttp/doc.go", "internal/wasmhttp/http_wasip1.go", "internal/wasmhttp/memory_wasip1.go"),
        DEPLOYMENT,
        SERVICE,
    ],
};

pub(super) const TEMPLATES: &[Template] = &[
    RUST_HTTP,
    JS_HTTP,
    Template {
        language: Some("ts"),
        about: "An HTTP service in TypeScript, with Hono. It needs Node.js 20 or newer.",
        source: "src/app.ts",
        layers: &[
            NODE,
            layer!("ts": "package.json", "src/app.ts", "src/app.test.ts", "src/main.ts"),
            WIT_IO,
            WIT_WASI,
            DEPLOYMENT,
            SERVICE,
        ],
        ..JS_HTTP
    },
    PYTHON_HTTP,
    GO_HTTP,
    Template {
        kind: "http",
        language: Some("c"),
        about: "An HTTP server in C, on POSIX sockets. It needs `make`, and the WASI SDK in `WASI_SDK_PATH`.",
        source: "src/app.c",
        test: "make test",
        memory: "32Mi",
        wasi_version: None,
        layers: &[
            layer!("c": ".gitignore.in", "Makefile", "app_test.c", "dhow.toml", "src/app.c", "src/app.h", "src/main.c"),
            DEPLOYMENT,
            SERVICE,
        ],
    },
    Template {
        kind: "sqlite",
        about: "An HTTP service in Rust that keeps notes in SQLite, on a persistent volume. `GET /` lists the notes, \
                and `POST /` adds the request's body. It needs `rustup target add wasm32-wasip2`.",
        layers: &[
            RUST,
            AXUM,
            layer!("rust/sqlite": "Cargo.toml.in", "src/app.rs"),
            layer!("sqlite": "k8s/claim.yaml", "k8s/deployment.yaml", "wit/world.wit"),
            SERVICE,
        ],
        ..RUST_HTTP
    },
    Template {
        kind: "cron",
        about: "A scheduled job in Rust, which runs every minute. It needs `rustup target add wasm32-wasip2`.",
        source: "src/main.rs",
        layers: &[RUST, layer!("rust/cron": "Cargo.toml.in", "src/main.rs"), CRON_JOB],
        ..RUST_HTTP
    },
    Template {
        kind: "cron",
        about: "A scheduled job in Go, which runs every minute. It needs only the standard Go toolchain.",
        source: "main.go",
        memory: "64Mi",
        layers: &[GO, layer!("go/cron": "main.go", "main_test.go"), CRON_JOB],
        ..GO_HTTP
    },
    Template {
        kind: "static",
        language: None,
        about: "A static site, served by Dhow's built-in file server. It needs no toolchain.",
        source: "public/index.html",
        test: "",
        memory: "64Mi",
        wasi_version: None,
        layers: &[
            layer!("static": "dhow.toml", "k8s/deployment.yaml", "public/index.html", "public/style.css"),
            SERVICE,
        ],
    },
    Template {
        kind: "operator",
        about: "An operator in Rust that keeps a ConfigMap for each `Greeting`. While it runs, edit \
                `k8s/greeting.yaml` and look at `dhow get configmap {{name}}-example -o yaml`. It needs \
                `rustup target add wasm32-wasip2`.",
        source: "src/main.rs",
        layers: &[
            RUST,
            layer!("rust/operator": "Cargo.toml.in", "src/main.rs", "wit/world.wit"),
            CONTROLLER,
            WIT_IO,
            WIT_DHOW,
            layer!("operator": "k8s/crd.yaml", "k8s/greeting.yaml", "k8s/operator.yaml"),
        ],
        ..RUST_HTTP
    },
];
