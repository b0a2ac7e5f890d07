//! Runs Cargo with a lock file of the build's own.

use crate::copies::Copy;
use crate::json::{Json, quote};
use crate::plan::{self, Used};
use crate::{Program, Result, TARGET, files, output};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The flags of `cargo build` that every command needs. Those that end in `=` take a value.
const GENERAL_FLAGS: &[&str] = &["--offline", "--config="];
const FEATURE_FLAGS: &[&str] = &["--all-features", "--no-default-features", "--features=", "-F="];

pub struct Cargo {
    here: PathBuf,
    /// The user's flags for `cargo build`.
    flags: Vec<String>,
    lock_file: PathBuf,
    patches: Vec<String>,
}

impl Cargo {
    pub fn new(here: &Path, flags: Vec<String>) -> Result<Self> {
        let this =
            Self { here: here.to_owned(), flags, lock_file: here.join("original/Cargo.lock"), patches: Vec::new() };
        let root = output(
            this.command("locate-project").args(["--workspace", "--message-format=plain"]),
            "finding the workspace",
        )?;
        let own = Path::new(root.trim_end()).with_file_name("Cargo.lock");
        if own.exists() {
            files::copy(&own, &this.lock_file)?;
        }
        Ok(this)
    }

    /// Includes this machine's dependencies, because an edit can make them apply to WASI too.
    pub fn metadata(&self) -> Result<Json> {
        let mut command = self.command("metadata");
        command.args([
            "--format-version=1",
            "--all-features",
            "--filter-platform=host-tuple",
            "--filter-platform",
            TARGET,
        ]);
        command.args(plan::flags_among(&self.flags, &["--locked", "--frozen"]));
        Json::parse(&output(&mut command, "listing the dependencies")?)
    }

    /// Makes all further commands use the copies.
    pub fn patch(&mut self, copies: &[Copy]) -> Result {
        let mut lock = files::read(&self.lock_file)?;
        for (index, Copy { name, version, folder }) in copies.iter().enumerate() {
            let Ok(folder) = folder else { continue };
            let key = format!("--config=patch.crates-io.dhow-{index}");
            self.patches.extend([
                format!("{key}.package={}", quote(name)),
                format!("{key}.path={}", quote(&folder.to_string_lossy())),
            ]);
            lock = plan::lock_as_path(&lock, name, version);
        }
        // An edit can add dependencies. Their versions stay until the project's own change.
        let (stamp, input) = (self.here.join("edited/input"), lock.clone() + &self.patches.concat());
        self.lock_file = self.here.join("edited/Cargo.lock");
        if files::read(&stamp).as_ref() != Ok(&input) || !self.lock_file.exists() {
            files::write(&self.lock_file, lock)?;
            files::write(&stamp, input)?;
        }
        Ok(())
    }

    /// Lists the crates that become a part of the programs.
    pub fn tree(&self, programs: &[Program<'_>]) -> Result<Vec<Used>> {
        let mut command = self.command("tree");
        command.args([
            "--target",
            TARGET,
            "--edges=normal,no-proc-macro",
            "--prefix=depth",
            "--format=|{f}|{p}",
            "--color=never",
        ]);
        command
            .args(programs.iter().flat_map(|it| ["--package", it.package]))
            .args(plan::flags_among(&self.flags, FEATURE_FLAGS));
        Ok(plan::parse_tree(&output(&mut command, "resolving the dependencies")?))
    }

    /// Returns the file of each program.
    pub fn build(&self, programs: &[Program<'_>], profile: &[&str], clang: Option<PathBuf>) -> Result<Vec<PathBuf>> {
        let mut command = self.command("build");
        command.args(["--target", TARGET, "--message-format=json-render-diagnostics"]).args(&self.flags);
        if plan::flags_among(&self.flags, &["--release", "-r", "--profile="]).is_empty() {
            command.args(profile);
        }
        command.args(programs.iter().flat_map(|it| ["--package", it.package, "--bin", it.name]));
        command.envs(clang.map(|it| ("CC_wasm32_wasip2", it)));
        let printed = output(&mut command, &format!("compiling for {TARGET}"))?;
        // A macro may print other lines.
        let messages: Vec<_> =
            printed.lines().flat_map(Json::parse).filter(|it| !it["executable"].text().is_empty()).collect();
        let file = |program: &Program<'_>| {
            let found = messages.iter().find(|it| it["target"]["name"].text() == program.name);
            found.map(|it| it["executable"].text().into()).ok_or(format!("Cargo did not build `{}`", program.name))
        };
        programs.iter().map(file).collect()
    }

    fn command(&self, verb: &str) -> Command {
        let mut command = Command::new("cargo");
        command.arg(verb).arg(format!("--config=resolver.lockfile-path={}", quote(&self.lock_file.to_string_lossy())));
        command.args(&self.patches);
        if verb != "build" {
            command.args(plan::flags_among(&self.flags, GENERAL_FLAGS));
        }
        command
    }
}
