//! Builds the Kubernetes test program from its Go module.

use anyhow::{Context as _, bail};
use std::path::{Path, PathBuf};
use std::process::Command;

use super::VERSION;
use crate::cargo::{check, compile_go_tests};

/// Returns the program, and builds it if it is not there: some 15 minutes on two cores.
pub(super) fn build(home: &Path, say: &impl Fn(&str)) -> anyhow::Result<PathBuf> {
    let program = home.join(format!("e2e-{VERSION}.test"));
    if program.exists() {
        return Ok(program);
    }
    say("building the Kubernetes tests (needed once; takes about 15 minutes and requires Go)");
    let sources = home.join("sources");
    std::fs::create_dir_all(&sources).with_context(|| format!("making `{}`", sources.display()))?;
    let module = download(&sources)?;
    // The module lies read-only in Go's cache, and leads to neighbours that only a checkout has.
    check(Command::new("cp").arg("-r").arg(module.join(".")).arg(&sources))?;
    check(Command::new("chmod").args(["-R", "u+w"]).arg(&sources))?;
    for name in ["go.work", "go.work.sum"] {
        remove(&sources.join(name))?;
    }
    let manifest = sources.join("go.mod");
    let text = std::fs::read_to_string(&manifest).with_context(|| format!("reading `{}`", manifest.display()))?;
    std::fs::write(&manifest, with_released_modules(&text))?;
    // Tests choose their Pod Security level by the program's own version.
    let (git, minor) = ("-X k8s.io/component-base/version.git", VERSION.split('.').nth(1).unwrap_or_default());
    let version = format!("-ldflags={git}Major=1 {git}Minor={minor} {git}Version=v{VERSION}");
    check(compile_go_tests(&sources, &program).args([&version, "-mod=mod", "./test/e2e"]))?;
    std::fs::remove_dir_all(&sources).with_context(|| format!("removing `{}`", sources.display()))?;
    Ok(program)
}

/// Fetches the module, and returns where it lies.
fn download(dir: &Path) -> anyhow::Result<PathBuf> {
    let module = format!("k8s.io/kubernetes@v{VERSION}");
    let output = Command::new("go")
        .current_dir(dir)
        .args(["mod", "download", "-json", &module])
        .output()
        .context("running `go`: is Go installed?")?;
    let answer: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    match answer.get("Dir").and_then(serde_json::Value::as_str) {
        Some(dir) => Ok(dir.into()),
        None => bail!("go could not find {module}: {}", String::from_utf8_lossy(&output.stderr).trim()),
    }
}

fn remove(file: &Path) -> anyhow::Result<()> {
    match std::fs::remove_file(file) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("removing `{}`", file.display()))
        }
        _ => Ok(()),
    }
}

/// Replaces the paths of a checkout (`k8s.io/api => ./staging/src/k8s.io/api`) by the released modules.
fn with_released_modules(manifest: &str) -> String {
    let released = format!("v0.{}", VERSION.trim_start_matches("1."));
    let line = |line: &str| match line.split_once(" => ./staging/") {
        Some((module, _)) => {
            let name = module.trim_start_matches("replace").trim();
            format!("{module} => {name} {released}\n")
        }
        None => format!("{line}\n"),
    };
    manifest.lines().map(line).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn modules_of_the_checkout_become_released_ones() {
        let manifest = "module k8s.io/kubernetes\nreplace (\n\tk8s.io/api => ./staging/src/k8s.io/api\n)\n";
        let expected = "module k8s.io/kubernetes\nreplace (\n\tk8s.io/api => k8s.io/api v0.37.3\n)\n";
        assert_eq!(super::with_released_modules(manifest), expected);
    }
}
