//! Makes signed releases of other versions from one binary, for the tests and benchmarks of agent updates.
//!
//! Another version is a copy with a rewritten version string. A defective version is a script in front of such a copy.

use anyhow::{Context as _, ensure};
use std::env::consts::ARCH;
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The programs that this module runs, apart from those of every Linux system.
pub const PROGRAMS: [&str; 4] = ["openssl", "strip", "tar", "xz"];

/// For [`Build::launcher`]: a version that exits when it starts.
pub const EXITS: &str = "[ $step != start ] || { echo 'a planted defect' >&2; exit 3; }";
/// A version that hangs when it starts, and ignores SIGTERM.
pub const HANGS: &str = "[ $step != start ] || { echo 'a planted defect' >&2; trap '' TERM; exec sleep 3600; }";
/// A version that runs the real agent on a copy of the device's interface, which leads nowhere.
pub const CANNOT_CONNECT: &str = r#"[ $step != start ] || exec unshare --net sh -ec '
    copy() { ip link add $2 up type veth peer name nowhere; ip address add $4 dev $2; }
    copy $0; ip link set nowhere up; ip link set lo up
    exec "$@"' "$(ip -o -4 address show scope global)" "$binary" "$@""#;

/// What precedes the version in `dhow_metrics::process::git_version`.
const STAMP: &str = "+dhow.";

/// A binary that contains an agent.
#[derive(Clone)]
pub struct Build {
    pub path: PathBuf,
    pub version: String,
    is_small: bool,
}

impl Build {
    /// Asks a binary for its version and variant.
    pub fn of(path: &Path) -> anyhow::Result<Self> {
        let path = std::path::absolute(path)?;
        let line = run(Command::new(&path).arg("--version"))?;
        ensure!(line.starts_with("dhow "), "`--version` prints `{}`", line.lines().next().unwrap_or_default());
        let version = line.split([' ', '+', '\n']).nth(1).context("`--version` prints no version")?.to_owned();
        let is_small = run(Command::new(&path).args(["server", "--help"])).is_err();
        Ok(Self { path, version, is_small })
    }

    /// Writes a stripped copy with the next major version into `dir`.
    pub fn successor(&self, dir: &Path) -> anyhow::Result<Self> {
        let (major, rest) = self.version.split_once('.').context("the version has no dot")?;
        let version = format!("{}.{rest}", major.parse::<u32>()? + 1);
        ensure!(version.len() == self.version.len(), "{version} does not fit in the place of {}", self.version);
        let path = dir.join(format!("dhow-{version}"));
        run(Command::new("strip").arg(&self.path).arg("-o").arg(&path))?;
        let stamp = format!("{STAMP}{}", self.version);
        for found in run(Command::new("grep").env("LC_ALL", "C").args(["-aboF", &stamp]).arg(&path))?.lines() {
            let offset: u64 = found.split(':').next().unwrap_or_default().parse()?;
            let file = fs::File::options().write(true).open(&path)?;
            file.write_all_at(format!("{STAMP}{version}").as_bytes(), offset)?;
        }
        Ok(Self { path, version, is_small: self.is_small })
    }

    /// Writes a script into `dir` that runs shell `commands`, and then this binary. `$step` tells them why it runs:
    /// `describe` and `code` before the switch, `start` after it, and `probe` beside a newer version.
    pub fn launcher(&self, dir: &Path, commands: &str) -> anyhow::Result<Self> {
        let step = r#"step=start; [ -z "$DHOW_DESCRIBE" ] || step=describe; [ -z "$DHOW_PROBE" ] || step=probe; [ "$1" = agent ] || step=code"#;
        let script =
            format!("#!/bin/sh\nbinary='{}'\n{step}\n{commands}\nexec \"$binary\" \"$@\"\n", self.path.display());
        self.with_content(dir, script.as_bytes())
    }

    /// Returns the same build under another path.
    pub fn at(&self, path: PathBuf) -> Self {
        Self { path, ..self.clone() }
    }

    /// Writes a file into `dir` that claims to be this build.
    pub fn with_content(&self, dir: &Path, content: &[u8]) -> anyhow::Result<Self> {
        let path = dir.join(format!("substitute-{}", self.version));
        fs::write(&path, content)?;
        Ok(self.at(path))
    }
}

/// A signing key, in a directory that also holds its releases.
pub struct Signer(PathBuf);

/// A release folder with one archive.
pub struct Release {
    pub folder: String,
    pub archive_bytes: u64,
}

impl Signer {
    /// Creates the directory and a new key.
    pub fn create(dir: PathBuf) -> anyhow::Result<Self> {
        const SCRIPT: &str = "openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out private.pem
            openssl pkey -in private.pem -pubout -out public.pem";
        fs::create_dir(&dir)?;
        run(Command::new("sh").current_dir(&dir).args(["-ec", SCRIPT]))?;
        Ok(Self(dir))
    }

    /// Returns the file for `--update-key`.
    pub fn public_key(&self) -> PathBuf {
        self.0.join("public.pem")
    }

    /// Makes a packed release name another key as this one's successor.
    pub fn introduce(&self, successor: &Self, release: &Release) -> anyhow::Result<()> {
        const SCRIPT: &str = r#"cp "$1/public.pem" update-keys.pem; sha256sum update-keys.pem >>SHA256SUMS
            openssl dgst -sha256 -sign "$1/private.pem" -out SHA256SUMS.sig SHA256SUMS
            openssl dgst -sha256 -sign "$0/private.pem" -out SHA256SUMS.old.sig SHA256SUMS"#;
        run(Command::new("sh").current_dir(&release.folder).args(["-ec", SCRIPT]).args([&self.0, &successor.0]))
            .map(drop)
    }

    /// Packs and signs a build, with the units of this checkout. `xz_level` is from 0 to 7.
    pub fn release(&self, build: &Build, xz_level: u8) -> anyhow::Result<Release> {
        const SCRIPT: &str = r#"ln -sf "$2" "$0/dhow"; ln -sfn "$3" "$0/systemd"
            tar -chf "$0.tar.xz" -I "xz -T1 --check=crc32 -$1" "$0/dhow" "$0/systemd"
            sha256sum "$0.tar.xz" >SHA256SUMS
            openssl dgst -sha256 -sign ../private.pem -out SHA256SUMS.sig SHA256SUMS"#;
        let name = format!("{}-{}-{ARCH}-linux", if build.is_small { "dhow-agent" } else { "dhow" }, build.version);
        let folder = self.0.join(&build.version);
        fs::create_dir_all(folder.join(&name))?;
        run(Command::new("sh")
            .current_dir(&folder)
            .args(["-ec", SCRIPT, &name, &xz_level.to_string()])
            .arg(&build.path)
            .arg(crate::cargo::root()?.join("xtask/systemd")))?;
        let archive_bytes = fs::metadata(folder.join(format!("{name}.tar.xz")))?.len();
        Ok(Release { folder: folder.display().to_string(), archive_bytes })
    }
}

fn run(command: &mut Command) -> anyhow::Result<String> {
    let output = command.output().with_context(|| format!("running {command:?}"))?;
    ensure!(output.status.success(), "{command:?} failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}
