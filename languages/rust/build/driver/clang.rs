//! Finds a C compiler for WASI.

use crate::plan::Used;
use crate::{Result, TARGET, crates};
use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The variables by which the crate `cc` takes a compiler for the target.
const CHOICES: [&str; 3] = ["CC_wasm32-wasip2", "CC_wasm32_wasip2", "TARGET_CC"];

/// Returns `None` if the user has chosen one, or if there is none and no crate is known to need it.
pub fn find(used: &[Used]) -> Result<Option<PathBuf>> {
    if CHOICES.iter().any(|name| env::var_os(name).is_some()) {
        return Ok(None);
    }
    let sdk = env::var_os("WASI_SDK_PATH").unwrap_or("/opt/wasi-sdk".into());
    let found = [Path::new(&sdk).join("bin/clang"), "clang".into()].into_iter().find(|it| has_headers(it));
    match used.iter().find(|it| crates::WITH_C.contains(&it.name.as_str())) {
        Some(Used { name, .. }) if found.is_none() => Err(format!(
            "`{name}` contains C code, and no C compiler for WASI was found\nhint: unpack the WASI SDK \
             (https://github.com/WebAssembly/wasi-sdk/releases) and set WASI_SDK_PATH to its folder; on Debian 13, \
             `sudo apt install clang wasi-libc` is enough"
        )),
        _ => Ok(found),
    }
}

fn has_headers(clang: &Path) -> bool {
    let mut command = Command::new(clang);
    command.arg(format!("--target={TARGET}")).args(["-fsyntax-only", "-include", "wasi/libc.h", "-xc", "-"]);
    command.args(env::var("WASI_SYSROOT").map(|it| format!("--sysroot={it}")));
    command.stdin(Stdio::null()).output().is_ok_and(|ran| ran.status.success())
}
