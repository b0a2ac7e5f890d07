//! The parts of templates. Each template consists of layers: groups of files that several templates can share.

/// An embedded file, with its path in the project.
pub(crate) struct Source {
    pub(crate) path: &'static str,
    pub(crate) text: &'static str,
}

pub(crate) type Layer = &'static [Source];

pub(crate) struct Template {
    pub(crate) kind: &'static str,
    pub(crate) language: Option<&'static str>,
    /// The README's first paragraph.
    pub(crate) about: &'static str,
    /// The file to edit first.
    pub(crate) source: &'static str,
    /// The command that runs the project's tests; empty if it has none.
    pub(crate) test: &'static str,
    /// The container's memory limit.
    pub(crate) memory: &'static str,
    /// Replaces [`WASI_VERSION`] in the project's interfaces, for a toolchain that accepts only its own version.
    pub(crate) wasi_version: Option<&'static str>,
    /// Lets an instance serve many requests.
    pub(crate) reuses_instances: bool,
    /// Its containers get `workingDir: /`.
    pub(crate) starts_in_root: bool,
    pub(crate) adapters: &'static [&'static Adapter],
    /// The files that belong to the user.
    pub(crate) layers: &'static [Layer],
}

/// Files that connect a language to the node, and that `dhow refresh` replaces. They have no placeholders.
pub(crate) struct Adapter {
    /// The key in `dhow.lock`.
    pub(crate) name: &'static str,
    /// `dhow.lock` lists each file at its first occurrence.
    pub(crate) layers: &'static [Layer],
    /// The paths in the layers that only a build adds.
    pub(crate) except: &'static [&'static str],
    pub(crate) unrecorded: Option<Unrecorded>,
}

/// An adapter as releases without `dhow.lock` wrote it.
pub(crate) struct Unrecorded {
    /// A path and a part of its text, which identify the adapter even after edits.
    pub(crate) sign: (&'static str, &'static str),
    /// The path and the digest of each file.
    pub(crate) files: &'static [(&'static str, &'static str)],
}

/// Embeds files from the repository's `wit` directory.
macro_rules! wit {
    ($($path:literal),+) => {
        &[$(Source { path: concat!("wit/", $path), text: include_str!(concat!("../../../wit/", $path)) }),+]
    };
}

/// The version of the interfaces in `wit/deps`.
pub(crate) const WASI_VERSION: &str = "0.2.12";
pub(crate) const README: &str = include_str!("../../common/templates/fragments/README.md");
pub(crate) const README_TESTS: &str = include_str!("../../common/templates/fragments/tests.md");
pub(crate) const README_POSTGRES: &str = include_str!("../../common/templates/fragments/postgres.md");
pub(crate) const README_SQLITE: &str = include_str!("../../common/templates/fragments/sqlite.md");
pub(crate) const README_GATEWAY: &str = include_str!("../../common/templates/fragments/gateway.md");
pub(crate) const REUSE: &str = include_str!("../../common/templates/fragments/reuse.yaml");

pub(crate) const WIT_IO: Layer = wit!("deps/clocks.wit", "deps/io.wit");
pub(crate) const WIT_WASI: Layer =
    wit!("deps/cli.wit", "deps/filesystem.wit", "deps/http.wit", "deps/random.wit", "deps/sockets.wit");
pub(crate) const WIT_DHOW: Layer = wit!("deps/kubernetes.wit", "deps/pod.wit");
pub(crate) const WIT_EXTRAS: Layer = wit!(
    "world.wit",
    "deps/README.md",
    "deps/blobstore.wit",
    "deps/config.wit",
    "deps/keyvalue-0.2.0-draft.wit",
    "deps/keyvalue.wit",
    "deps/logging.wit",
    "deps/serial.wit"
);
pub(crate) const WIT_P3: Layer = wit!(
    "0.3/world.wit",
    "0.3/deps/README.md",
    "0.3/deps/cli.wit",
    "0.3/deps/clocks.wit",
    "0.3/deps/filesystem.wit",
    "0.3/deps/http.wit",
    "0.3/deps/random.wit",
    "0.3/deps/sockets.wit"
);
pub(crate) const WIT_SERIAL: Layer = wit!("deps/serial.wit");
const WIT_DEVICES: Layer = wit!("deps/gpio.wit", "deps/i2c.wit");
pub(crate) const WIT_SQLITE: Layer = wit!("deps/spin.wit");
pub(crate) const WIT_DATABASE: Layer = wit!("deps/sqlite.wit");
pub(crate) const WIT_POSTGRES: Layer = wit!("deps/postgres.wit");
pub(crate) const WIT_TLS: Layer = wit!("deps/tls.wit");
pub(crate) const WIT_CRYPTO: Layer = wit!("deps/crypto.wit");
/// A part of [`WIT_EXTRAS`].
pub(crate) const WIT_CONFIG: Layer = wit!("deps/config.wit");
pub(crate) const WIT_TRIGGERS: Layer = wit!("deps/spin-cron.wit", "deps/spin-mqtt-trigger.wit");
pub(crate) const WIT: &[Layer] = &[
    WIT_IO,
    WIT_WASI,
    WIT_DHOW,
    WIT_EXTRAS,
    WIT_DEVICES,
    WIT_SQLITE,
    WIT_DATABASE,
    WIT_POSTGRES,
    WIT_TLS,
    WIT_CRYPTO,
    WIT_TRIGGERS,
    WIT_P3,
];

pub(crate) const DEPLOYMENT: Layer = folder!("common/templates/server");
pub(crate) const SERVICE: Layer = folder!("common/templates/service");
pub(crate) const CRON_JOB: Layer = folder!("common/templates/cron");
pub(crate) const SQLITE: Layer = folder!("common/templates/sqlite");
pub(crate) const GATEWAY: Layer = folder!("common/templates/gateway");
pub(crate) const POSTGRES: Layer = layer!("common/templates/postgres": "k8s/deployment.yaml", "k8s.dev/secret.yaml");
pub(crate) const POSTGRES_MIGRATIONS: Layer = layer!("common/templates/postgres": "migrations/0001_notes.sql");

const WITHOUT_LANGUAGE: &[Template] = &[Template {
    kind: "static",
    language: None,
    about: "A static site, served by Dhow's built-in file server. It needs no toolchain.",
    source: "public/index.html",
    test: "",
    memory: "64Mi",
    wasi_version: None,
    reuses_instances: false,
    starts_in_root: false,
    adapters: &[],
    layers: &[folder!("common/templates/static"), SERVICE],
}];

pub(crate) fn templates() -> impl Iterator<Item = &'static Template> {
    crate::ALL.iter().flat_map(|language| language.templates).chain(WITHOUT_LANGUAGE)
}
