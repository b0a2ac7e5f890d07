//! Builds the release packages: an archive, a Debian package and an OCI image, each with one binary. Also
//! builds the agent for AArch64 boards.
//!
//! The output is reproducible for a given binary: timestamps are zero and the owner is root.

mod agent;
mod deb;
mod oci;
mod pack;

use crate::{cargo, docs};
use anyhow::{Context as _, ensure};
use pack::{Entry, gzip, tar};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The version of the workspace, which this crate shares.
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The largest binaries that are packaged, in bytes: 5 to 10 % above the sizes in `docs/reference/benchmarks.md`.
const BINARY_BYTES_MAX: u64 = 88_000_000;
const AGENT_BYTES_MAX: u64 = 19_300_000;

/// The units, and the files with their options.
const UNITS: [(&str, &str); 2] = [
    ("dhow-server.service", include_str!("../systemd/dhow-server.service")),
    ("dhow-agent.service", include_str!("../systemd/dhow-agent.service")),
];
const DEFAULTS: [(&str, &str); 2] = [
    ("dhow-server", include_str!("../systemd/dhow-server.default")),
    ("dhow-agent", include_str!("../systemd/dhow-agent.default")),
];

/// What all packages are made of.
struct Parts {
    binary: Vec<u8>,
    licence: Vec<u8>,
    /// By file name: `dhow-get.1`.
    manual: Vec<(String, Vec<u8>)>,
    /// By shell.
    completions: Vec<(&'static str, Vec<u8>)>,
}

/// A subset of the release files.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Only {
    /// The packages for this machine's architecture
    Packages,
    /// The agent for AArch64
    Agent,
}

/// Builds the release files into `target/dist`, from the given binary or from a fresh build with the `dist` profile.
pub fn run(binary: Option<PathBuf>, only: Option<Only>, say: impl Fn(&str)) -> anyhow::Result<String> {
    // `--binary` alone builds nothing.
    let with_agent = only.map_or(binary.is_none(), |only| only == Only::Agent);
    if with_agent {
        agent::check_tools()?;
    }
    let binary = match binary {
        Some(binary) => std::path::absolute(binary).context("resolving `--binary`")?,
        None => cargo::build("dist")?,
    };
    let out = cargo::target_dir()?.join("dist");
    fs::create_dir_all(&out).with_context(|| format!("creating the directory `{}`", out.display()))?;
    let write = |(file, bytes): (String, Vec<u8>)| {
        let path = out.join(file);
        fs::write(&path, &bytes).with_context(|| format!("writing `{}`", path.display()))?;
        say(&format!("{} ({} MB)", path.display(), bytes.len() / 1_000_000));
        anyhow::Ok(())
    };
    if only != Some(Only::Agent) {
        check_size(&binary, BINARY_BYTES_MAX)?;
        let parts = Parts::of(&binary, &out)?;
        let machine = std::env::consts::ARCH;
        let name = format!("dhow-{VERSION}-{machine}-linux");
        write((format!("{name}.tar.gz"), gzip(&tar(&archive(&name, &parts))?)?))?;
        write((format!("dhow_{VERSION}_{}.deb", deb::architecture(machine)), deb::package(&parts, machine)?))?;
        write((format!("{name}-image.tar"), oci::image(&parts, &binary, machine)?))?;
    }
    if with_agent {
        let agent = agent::build()?;
        check_size(&agent, AGENT_BYTES_MAX)?;
        agent::test(&agent, &binary, &say).context("testing the agent for AArch64")?;
        write(agent::archive(&agent)?)?;
    }
    Ok("done".to_owned())
}

fn check_size(binary: &Path, bytes_max: u64) -> anyhow::Result<()> {
    let bytes = fs::metadata(binary).with_context(|| format!("reading `{}`", binary.display()))?.len();
    ensure!(
        bytes <= bytes_max,
        "`{}` has {bytes} bytes, and the limit is {bytes_max}\n\
         hint: docs/internals/build.md explains how to find what grew; the limit is in xtask/src/dist.rs",
        binary.display()
    );
    Ok(())
}

impl Parts {
    fn of(binary: &Path, out: &Path) -> anyhow::Result<Self> {
        let read = |path: &Path| fs::read(path).with_context(|| format!("reading `{}`", path.display()));
        let pages = out.join("man");
        docs::manual_of(binary, &pages)?;
        let mut manual = Vec::new();
        for entry in fs::read_dir(&pages).context("listing the manual pages")? {
            let entry = entry.context("listing the manual pages")?;
            manual.push((entry.file_name().to_string_lossy().into_owned(), read(&entry.path())?));
        }
        manual.sort();
        fs::remove_dir_all(&pages).context("removing the directory of manual pages")?;
        let completion = |shell| anyhow::Ok((shell, docs::output(Command::new(binary).args(["completion", shell]))?));
        Ok(Self {
            binary: read(binary)?,
            licence: read(&cargo::root()?.join("LICENSE"))?,
            manual,
            completions: ["bash", "zsh", "fish"].into_iter().map(completion).collect::<anyhow::Result<_>>()?,
        })
    }
}

fn archive(name: &str, parts: &Parts) -> Vec<Entry> {
    let mut entries = vec![
        Entry::program(format!("{name}/dhow"), parts.binary.clone()),
        Entry::file(format!("{name}/LICENSE"), parts.licence.clone()),
    ];
    entries.extend(parts.manual.iter().map(|(page, text)| Entry::file(format!("{name}/man/{page}"), text.clone())));
    let completions = parts.completions.iter();
    entries
        .extend(completions.map(|(shell, text)| Entry::file(format!("{name}/completions/dhow.{shell}"), text.clone())));
    entries.extend(UNITS.map(|(unit, text)| Entry::file(format!("{name}/systemd/{unit}"), text.into())));
    entries.extend(DEFAULTS.map(|(file, text)| Entry::file(format!("{name}/systemd/{file}.default"), text.into())));
    entries
}

#[cfg(test)]
mod tests {
    use super::*;
    use dhow_testing::{CommandExt as _, skip};

    /// Packages of a small program; that of the real binary takes a release build.
    fn parts() -> Parts {
        Parts {
            binary: b"\x7fELF GLIBC_2.9\0 GLIBC_2.34\0".to_vec(),
            licence: b"Apache".to_vec(),
            manual: vec![("dhow.1".to_owned(), b".TH dhow 1".to_vec())],
            completions: vec![("bash", b"complete".to_vec()), ("zsh", Vec::new()), ("fish", Vec::new())],
        }
    }

    #[test]
    fn a_binary_above_the_limit_is_not_packaged() {
        let binary = tempfile::NamedTempFile::new().unwrap();
        binary.as_file().set_len(BINARY_BYTES_MAX).unwrap();
        check_size(binary.path(), BINARY_BYTES_MAX).unwrap();
        binary.as_file().set_len(BINARY_BYTES_MAX + 1).unwrap();
        let error = run(Some(binary.path().to_owned()), None, |_| {}).unwrap_err().to_string();
        assert!(error.contains(&format!("the limit is {BINARY_BYTES_MAX}")), "{error}");
    }

    #[test]
    fn the_archive_has_one_directory() {
        let bytes = tar(&archive("dhow-1", &parts())).unwrap();
        let mut archive = ::tar::Archive::new(&bytes[..]);
        let mut found = Vec::new();
        for entry in archive.entries().unwrap() {
            let entry = entry.unwrap();
            found.push((entry.path().unwrap().display().to_string(), entry.header().mode().unwrap()));
        }
        assert!(found.contains(&("dhow-1/dhow".to_owned(), 0o755)), "{found:?}");
        assert!(found.contains(&("dhow-1/systemd/dhow-agent.service".to_owned(), 0o644)), "{found:?}");
        assert!(found.iter().all(|(path, _)| path.starts_with("dhow-1/")), "{found:?}");
    }

    #[test]
    fn dpkg_takes_the_package() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("dhow.deb");
        fs::write(&path, deb::package(&parts(), "x86_64").unwrap()).unwrap();
        let dpkg = |args: &[&str]| Command::new("dpkg-deb").args(args).arg(&path).output_in_time();
        let Ok(fields) = dpkg(&["--field"]) else {
            return skip("`dpkg-deb` is not installed");
        };
        let fields = String::from_utf8(fields.stdout).unwrap();
        assert!(fields.contains("Package: dhow\n") && fields.contains("Depends: libc6 (>= 2.34)"), "{fields}");
        let files = String::from_utf8(dpkg(&["--contents"]).unwrap().stdout).unwrap();
        for path in ["usr/bin/dhow", "usr/lib/systemd/system/dhow-server.service", "usr/share/man/man1/dhow.1.gz"] {
            assert!(files.contains(path), "{path} in {files}");
        }
    }
}
