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
    /// Lets an instance serve many requests.
    pub(super) reuses_instances: bool,
    pub(super) adapters: &'static [&'static Adapter],
    /// The files that belong to the user.
    pub(super) layers: &'static [Layer],
}

/// Files that connect a language to the node, and that `dhow refresh` replaces. They have no placeholders.
pub(super) struct Adapter {
    /// The key in `dhow.lock`.
    pub(super) name: &'static str,
    pub(super) layers: &'static [Layer],
    pub(super) unrecorded: Option<Unrecorded>,
}

/// An adapter as releases without `dhow.lock` wrote it.
pub(super) struct Unrecorded {
    /// A path and a part of its text, which identify the adapter even after edits.
    pub(super) sign: (&'static str, &'static str),
    /// The path and the digest of each file.
    pub(super) files: &'static [(&'static str, &'static str)],
}

/// Embeds files from the repository's `wit` directory.
macro_rules! wit {
    ($($path:literal),+) => {
        &[$(Source { path: concat!("wit/", $path), text: include_str!(concat!("../../../../wit/", $path)) }),+]
    };
}

// These modules use `layer!`, so they follow it.
mod go;
pub(super) mod javascript;
pub(super) mod python;
mod rust;

/// The version of the interfaces in `wit/deps`.
pub(super) const WASI_VERSION: &str = "0.2.12";
pub(super) const README: &str = include_str!("../../../../languages/common/templates/fragments/README.md");
pub(super) const README_TESTS: &str = include_str!("../../../../languages/common/templates/fragments/tests.md");
pub(super) const README_POSTGRES: &str = include_str!("../../../../languages/common/templates/fragments/postgres.md");
pub(super) const README_SQLITE: &str = include_str!("../../../../languages/common/templates/fragments/sqlite.md");
pub(super) const README_GATEWAY: &str = include_str!("../../../../languages/common/templates/fragments/gateway.md");
pub(super) const REUSE: &str = include_str!("../../../../languages/common/templates/fragments/reuse.yaml");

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
const WIT_SQLITE: Layer = wit!("deps/spin.wit");
const WIT_DATABASE: Layer = wit!("deps/sqlite.wit");
const WIT_POSTGRES: Layer = wit!("deps/postgres.wit");
const WIT_TLS: Layer = wit!("deps/tls.wit");
const WIT_CRYPTO: Layer = wit!("deps/crypto.wit");
/// A part of [`WIT_EXTRAS`].
const WIT_CONFIG: Layer = wit!("deps/config.wit");
const WIT_TRIGGERS: Layer = wit!("deps/spin-cron.wit", "deps/spin-mqtt-trigger.wit");
pub(super) const WIT: &[Layer] = &[
    WIT_IO,
    WIT_WASI,
    WIT_DHOW,
    WIT_EXTRAS,
    WIT_SQLITE,
    WIT_DATABASE,
    WIT_POSTGRES,
    WIT_TLS,
    WIT_CRYPTO,
    WIT_TRIGGERS,
    WIT_P3,
];

const DEPLOYMENT: Layer = &[Source { path: "k8s/deployment.yaml", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/common/templates/server/k8s/deployment.yaml")) }];
const SERVICE: Layer = &[Source { path: "k8s/service.yaml", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/common/templates/service/k8s/service.yaml")) }];
const CRON_JOB: Layer = &[Source { path: "k8s/cronjob.yaml", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/common/templates/cron/k8s/cronjob.yaml")) }];
const SQLITE: Layer = &[Source { path: "k8s/claim.yaml", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/common/templates/sqlite/k8s/claim.yaml")) }, Source { path: "k8s/deployment.yaml", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/common/templates/sqlite/k8s/deployment.yaml")) }, Source { path: "k8s/migrations.yaml", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/common/templates/sqlite/k8s/migrations.yaml")) }];
const GATEWAY: Layer = &[Source { path: "k8s/daemonset.yaml", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/common/templates/gateway/k8s/daemonset.yaml")) }, Source { path: "k8s/settings.yaml", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/common/templates/gateway/k8s/settings.yaml")) }];
const POSTGRES: Layer = &[Source { path: "k8s/deployment.yaml", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/common/templates/postgres/k8s/deployment.yaml")) }, Source { path: "k8s.dev/secret.yaml", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/common/templates/postgres/k8s.dev/secret.yaml")) }];
const POSTGRES_MIGRATIONS: Layer = &[Source { path: "migrations/0001_notes.sql", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/common/templates/postgres/migrations/0001_notes.sql")) }];

const OTHERS: &[Template] = &[
    Template {
        kind: "http",
        language: Some("c"),
        about: "An HTTP server in C, on POSIX sockets. It needs `make`, and the WASI SDK in `WASI_SDK_PATH`.",
        source: "src/app.c",
        test: "make test",
        memory: "32Mi",
        wasi_version: None,
        reuses_instances: false,
        adapters: &[],
        layers: &[
            &[Source { path: ".gitignore.in", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/c/templates/http/.gitignore.in")) }, Source { path: "Makefile", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/c/templates/http/Makefile")) }, Source { path: "app_test.c", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/c/templates/http/app_test.c")) }, Source { path: "dhow.toml", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/c/templates/http/dhow.toml")) }, Source { path: "src/app.c", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/c/templates/http/src/app.c")) }, Source { path: "src/app.h", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/c/templates/http/src/app.h")) }, Source { path: "src/main.c", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/c/templates/http/src/main.c")) }],
            DEPLOYMENT,
            SERVICE,
        ],
    },
    Template {
        kind: "static",
        language: None,
        about: "A static site, served by Dhow's built-in file server. It needs no toolchain.",
        source: "public/index.html",
        test: "",
        memory: "64Mi",
        wasi_version: None,
        reuses_instances: false,
        adapters: &[],
        layers: &[
            &[Source { path: "dhow.toml", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/common/templates/static/dhow.toml")) }, Source { path: "k8s/deployment.yaml", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/common/templates/static/k8s/deployment.yaml")) }, Source { path: "public/index.html", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/common/templates/static/public/index.html")) }, Source { path: "public/style.css", text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/common/templates/static/public/style.css")) }],
            SERVICE,
        ],
    },
];

pub(super) fn templates() -> impl Iterator<Item = &'static Template> {
    [rust::TEMPLATES, javascript::TEMPLATES, python::TEMPLATES, go::TEMPLATES, OTHERS].into_iter().flatten()
}
