//! Explains imports that the host lacks: where each comes from, and what to use instead.

use dhow_host::is_compatible;

/// The prefixes of the imports that need the Cargo feature `services`.
const SERVICES: &[&str] = &[
    "dhow:crypto/",
    "dhow:sqlite/",
    "dhow_v1.sqlite_",
    "fermyon:spin/config",
    "fermyon:spin/llm",
    "fermyon:spin/mysql",
    "fermyon:spin/postgres",
    "fermyon:spin/redis",
    "fermyon:spin/sqlite",
    "fermyon:spin/variables",
    "spin:mysql/",
    "spin:postgres/",
    "spin:redis/",
    "spin:sqlite/",
    "spin:variables/",
    "wasi:otel/",
    "wasi:tls/",
    "wasmcloud:messaging/",
    "wasmcloud:postgres/",
    "wasmcloud:secrets/",
];

/// The interfaces that Spin 4.1 links besides WASI itself. Its SDKs for Python and JavaScript import these whether they use them or not.
const LINKED_BY_SPIN: &[&str] = &[
    "fermyon:spin/config",
    "fermyon:spin/key-value",
    "fermyon:spin/key-value@2.0.0",
    "fermyon:spin/llm",
    "fermyon:spin/llm@2.0.0",
    "fermyon:spin/mqtt@2.0.0",
    "fermyon:spin/mysql",
    "fermyon:spin/mysql@2.0.0",
    "fermyon:spin/postgres",
    "fermyon:spin/postgres@2.0.0",
    "fermyon:spin/redis",
    "fermyon:spin/redis@2.0.0",
    "fermyon:spin/sqlite",
    "fermyon:spin/sqlite@2.0.0",
    "fermyon:spin/variables@2.0.0",
    "spin:key-value/key-value@3.0.0",
    "spin:mqtt/mqtt@3.0.0",
    "spin:mysql/mysql@3.0.0",
    "spin:postgres/postgres@3.0.0",
    "spin:postgres/postgres@4.2.0",
    "spin:redis/redis@3.0.0",
    "spin:sqlite/sqlite@3.1.0",
    "spin:variables/variables@3.0.0",
    "wasi:config/store@0.2.0-draft-2024-09-27",
    "wasi:keyvalue/atomics@0.2.0-draft2",
    "wasi:keyvalue/batch@0.2.0-draft2",
    "wasi:keyvalue/store@0.2.0-draft2",
    "wasi:otel/logs@0.2.0-rc.2",
    "wasi:otel/metrics@0.2.0-rc.2",
    "wasi:otel/tracing@0.2.0-rc.2",
];

/// The interfaces of Dhow that only nodes with such hardware link.
const OF_HARDWARE: &[&str] = &["dhow:gpio/lines@0.1.", "dhow:i2c/devices@0.1."];

/// The packages of WASI's releases. A release candidate of any other package has no release to rebuild for.
const RELEASED_WASI: &[&str] =
    &["wasi:cli/", "wasi:clocks/", "wasi:filesystem/", "wasi:http/", "wasi:io/", "wasi:random/", "wasi:sockets/"];

/// Origins by the start of an import's name; the first match counts. The imports of a module are `module.function`.
const ORIGINS: &[(&[&str], &str)] = &[
    (
        &["wbg.", "__wbindgen_", "./"],
        "from wasm-bindgen, which needs a JavaScript host; build for `wasm32-wasip2`, without `web-sys` and `js-sys`",
    ),
    (&["gojs.", "go."], "from Go's `js` target, which needs a JavaScript host; build with `GOOS=wasip1 GOARCH=wasm`"),
    (
        &["env.emscripten_", "env._emscripten_", "env.__syscall_", "env.invoke_", "env._embind_", "env._emval_"],
        "from Emscripten, which needs its JavaScript runtime; build with wasi-sdk",
    ),
    (
        &[
            "env.abort",
            "env.seed",
            "env.trace",
            "env.console.",
            "env.Date.",
            "env.Math.",
            "env.performance.",
            "env.crypto.",
        ],
        "probably from AssemblyScript's JavaScript bindings; build with the `asconfig.json` of `@assemblyscript/wasi-shim`",
    ),
    (&["wasix_32v1.", "wasix_64v1."], "from WASIX, which only Wasmer provides; build for `wasm32-wasip2`"),
    (&["wasi.thread-spawn"], "from wasi-threads; build without threads, and run more replicas instead"),
    (
        &["env.memory"],
        "the module expects its memory from the host; build without threads and without `--import-memory`",
    ),
    (&["wasi_unstable."], "from WASI preview 0; rebuild with a current toolchain for `wasm32-wasip1`"),
    (
        &["wasi_snapshot_preview1.sock_"],
        "from a socket extension; Dhow offers only WasmEdge's, and only to commands that import no interfaces; build \
         such a command, or build for `wasm32-wasip2`",
    ),
    (&["dhow_v1."], "offered only to commands that import no interfaces; build such a command, or upgrade the node"),
    (&["wasi_experimental_http."], "from the standalone Wagi server; send requests with a Spin SDK or `wasi:http`"),
    (&["wasi_snapshot_preview1."], "not part of WASI preview 1; build for the standard target `wasm32-wasip1`"),
    (&["extism:"], "from Extism: this is a plug-in for an application; build a WASI command or HTTP handler"),
    (&["env.proxy_"], "from Proxy-Wasm: this is a filter for a proxy such as Envoy; build a `wasi:http` handler"),
    (&["wasmbus.", "wapc."], "from waPC or wasmCloud before 1.0; rebuild it as a component"),
    (
        &["wasi:nn/", "wasi_ephemeral_nn."],
        "from the WASI proposal for machine learning; call a model server over `wasi:http` instead",
    ),
    (
        &["wasi:webgpu/", "wasi:graphics-context/", "wasi:surface/", "wasi:frame-buffer/"],
        "from the WASI proposals for graphics; programs have no access to a GPU, so call a service that has one",
    ),
    (&["wasi:messaging/"], "from the WASI proposal for messaging; use `wasmcloud:messaging` instead"),
    (&["wasi:sql/"], "from the WASI proposal for SQL; use `spin:sqlite`, `spin:postgres` or `spin:mysql` instead"),
    (
        &["wasi:http/handler@0.3.", "wasi:http/incoming-handler@0.2."],
        "the next handler of an HTTP middleware; add a container that exports it to the Pod, with a different \
         `containerPort`, or list the middleware in `dependencies.middleware` of a Spin trigger",
    ),
    (&["wasi:"], "from a WASI proposal or version that Dhow lacks; use one from Dhow's table of interfaces"),
    (
        &["fermyon:", "spin:"],
        "from a version or plug-in of Spin that Dhow lacks; rebuild with an SDK for Spin 4.1 or earlier",
    ),
    (
        &["wasmcloud:", "wrpc:"],
        "from wasmCloud; if a component exports it, add that as a container of the same Pod, and otherwise use an \
         interface from Dhow's table of interfaces",
    ),
    (
        OF_HARDWARE,
        "offered only by nodes with --gpio-line or --i2c-device; request a line or device in `resources.limits`",
    ),
    (&["dhow:"], "from another version of Dhow; upgrade the node, or rebuild against this version's `wit/`"),
];

/// Whether Spin links this import, so that a program for Spin may have it without ever calling it.
pub(crate) fn is_linked_by_spin(import: &str) -> bool {
    LINKED_BY_SPIN.iter().any(|name| *name == import || is_compatible(name, import))
}

/// Whether an import is an interface of Dhow that a node offers if it has GPIO lines or I²C devices.
pub fn is_hardware_import(import: &str) -> bool {
    OF_HARDWARE.iter().any(|prefix| import.starts_with(prefix))
}

/// The origin of an import that the host lacks, and an alternative. `None` for an application's own name.
pub fn origin_of(import: &str) -> Option<String> {
    let matches = |prefixes: &[&str]| prefixes.iter().any(|prefix| import.starts_with(prefix));
    if !cfg!(feature = "services") && matches(SERVICES) {
        let why = "this build of Dhow lacks the Cargo feature `services`, as the slim agent does; use another node";
        return Some(why.to_owned());
    }
    let origin = if matches(RELEASED_WASI) && import.contains("@0.2.0-rc-2023") {
        "from a release candidate of WASI 0.2, as in Spin 2.0 and 2.1; rebuild with a current SDK"
    } else if matches(RELEASED_WASI) && import.contains("@0.3.0-rc") {
        "from a release candidate of WASI 0.3 that Dhow lacks; rebuild with a toolchain for 0.3.0"
    } else {
        ORIGINS.iter().find(|(prefixes, _)| matches(prefixes))?.1
    };
    Some(origin.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_import_is_traced_to_its_origin() {
        for (import, part) in [
            ("__wbindgen_placeholder__.__wbindgen_describe", "wasm-bindgen"),
            ("gojs.runtime.wasmExit", "GOOS=wasip1"),
            ("env.emscripten_resize_heap", "Emscripten"),
            ("wasix_32v1.proc_fork", "WASIX"),
            ("wasi_snapshot_preview1.sock_open", "WasmEdge"),
            ("wasi:nn/graph@0.2.0-rc-2024-10-28", "machine learning"),
            ("wasi:io/poll@0.2.0-rc-2023-10-18", "Spin 2.0"),
            ("wasi:http/types@0.3.0-rc-2025-09-16", "release candidate of WASI 0.3"),
            ("wasi:webgpu/webgpu@0.3.0-rc.2", "no access to a GPU"),
            ("wasi:crypto/hash@0.3.0-rc.1", "a WASI proposal"),
            ("dhow:gpio/lines@0.1.0", "--gpio-line"),
            ("dhow:i2c/devices@0.2.0", "another version of Dhow"),
            ("spin:graph/graph@9.0.0", "of Spin"),
            ("wasmcloud:bus/lattice@1.0.0", "from wasmCloud"),
        ] {
            let origin = origin_of(import).unwrap_or_default();
            assert!(origin.contains(part), "{import}: {origin}");
        }
        assert_eq!([origin_of("acme:pump/valve@1.0.0"), origin_of("env.magic")], [None, None]);
    }

    #[test]
    fn a_feature_is_blamed_only_if_the_build_lacks_it() {
        for (prefix, is_built) in
            SERVICES.iter().map(|it| (*it, cfg!(feature = "services"))).chain([("spin:mqtt/", true)])
        {
            let origin = origin_of(&format!("{prefix}x@9.0.0")).unwrap();
            assert_eq!(origin.contains("Cargo feature `services`"), !is_built, "{origin}");
        }
    }
}
