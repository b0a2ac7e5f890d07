//! C, with the WASI SDK. A project's `dhow.toml` names its build command.

use crate::Language;
use crate::templates::catalog::{DEPLOYMENT, SERVICE, Template};
use crate::tools::{Tool, Toolchain};

pub(crate) static LANGUAGE: Language = Language {
    toolchain: Toolchain {
        of_files: |read| read("Makefile")?.contains("WASI_SDK_PATH").then(wasi_sdk),
        ..Toolchain::NONE
    },
    ..Language::new("C", TEMPLATES)
};

const TEMPLATES: &[Template] = &[Template {
    kind: "http",
    language: Some("c"),
    about: "An HTTP server in C, on POSIX sockets. It needs `make`, and the WASI SDK in `WASI_SDK_PATH`.",
    source: "src/app.c",
    test: "make test",
    memory: "32Mi",
    wasi_version: None,
    reuses_instances: false,
    starts_in_root: false,
    adapters: &[],
    layers: &[folder!("c/templates/http"), DEPLOYMENT, SERVICE],
}];

/// The C compiler of a Makefile that follows the SDK's convention.
fn wasi_sdk() -> Tool {
    Tool {
        name: "the WASI SDK".to_owned(),
        check: "command -v \"${WASI_CC:-${WASI_SDK_PATH:-/opt/wasi-sdk}/bin/clang}\"".to_owned(),
        install: "unpack a release of https://github.com/WebAssembly/wasi-sdk, and set WASI_SDK_PATH".to_owned(),
    }
}
