//! Builds the test program and the WebAssembly stand-in for its backends.

use anyhow::Context as _;
use std::fs;
use std::path::{Path, PathBuf};

use super::DIR;
use crate::cargo::{self, check};

/// The two programs, in their build directory.
pub(super) struct Programs(PathBuf);

impl Programs {
    pub(super) fn at(home: &Path) -> Programs {
        Programs(home.to_owned())
    }

    pub(super) fn suite(&self) -> PathBuf {
        self.0.join("suite.test")
    }

    pub(super) fn echo(&self) -> PathBuf {
        self.0.join("echo/wasm32-wasip2/release/echo.wasm")
    }

    /// Builds those that are missing or outdated.
    pub(super) fn build(&self, say: &impl Fn(&str)) -> anyhow::Result<()> {
        let sources = cargo::root()?.join(DIR);
        let mut echo = cargo::cargo()?;
        echo.current_dir(sources.join("echo")).args(["build", "--quiet", "--release", "--locked", "--target-dir"]);
        check(echo.arg(self.0.join("echo")))?;
        // `go test -c` would link the program again on every run.
        if is_outdated(&self.suite(), &sources.join("suite"))? {
            say("building the Gateway API tests (takes a few minutes and requires Go)");
            check(&mut cargo::compile_go_tests(&sources.join("suite"), &self.suite()))?;
        }
        Ok(())
    }
}

fn is_outdated(program: &Path, sources: &Path) -> anyhow::Result<bool> {
    let Ok(built) = fs::metadata(program).and_then(|file| file.modified()) else { return Ok(true) };
    for source in fs::read_dir(sources).with_context(|| format!("reading `{}`", sources.display()))? {
        if source?.metadata()?.modified()? > built {
            return Ok(true);
        }
    }
    Ok(false)
}
