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
    "deps/logging.wit"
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
const RUST: Layer = layer!("rust": ".gitignore.in");
const AXUM: Layer = layer!("rust/axum": "src/main.rs");
const NODE: Layer = layer!("node": ".gitignore.in", "wit/world.wit");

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
    about: "An HTTP service in Python, with Flask. It needs Python 3.10 or newer, with `venv`.",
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

pub(super) const TEMPLATES: &[Template] = &[RUST_HTTP, JS_HTTP, PYTHON_HTTP];
