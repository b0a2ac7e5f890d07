//! Builds an ordinary Rust application for WASI, without changing its files.
//!
//! It edits copies of a few of the project's locked crates, and gives them to Cargo as patches. Cargo records those in
//! a copy of the lock file. The driver has no dependencies, so it compiles in seconds and needs no registry.

mod cargo;
mod clang;
mod copies;
mod crates;
mod edit;
mod files;
mod json;
mod pitfalls;
mod plan;

use cargo::Cargo;
use json::Json;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

/// The error is a message for the user.
type Result<T = ()> = std::result::Result<T, String>;

const HERE: &str = ".dhow/rust";
const IMAGE: &str = ".dhow/image";
const TARGET: &str = "wasm32-wasip2";

/// The exit code by which `dhow doctor` tells a missing tool from a failure.
const MISSING_TOOL: i32 = 127;

/// A binary target of the workspace.
struct Program<'a> {
    package: &'a str,
    name: &'a str,
    source: &'a Path,
}

fn main() -> ExitCode {
    run().map_or_else(
        |message| {
            eprintln!("error: {message}");
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}

fn run() -> Result {
    let here = files::canonical(Path::new(HERE))?;
    // `dhow dev` may build at the same time.
    let _lock = files::lock(&here.join("lock"))?;
    let settings = Json::parse(&files::read(&here.join("settings.json"))?)?;
    let mut cargo = Cargo::new(&here, std::env::args().skip(1).collect())?;
    let metadata = cargo.metadata()?;
    let wanted = [&settings["entry"]].into_iter().chain(settings["commands"].items());
    let programs = wanted.map(|it| find(&metadata, it.text())).collect::<Result<Vec<_>>>()?;

    let copies = copies::make(&metadata, &here)?;
    cargo.patch(&copies)?;
    let used = cargo.tree(&programs).or_else(|failure| {
        // An edit can require a version that an old lock file rules out. Then the list of used crates is unknown.
        let locked = metadata["packages"].items().iter().map(|it| (it["name"].text(), it["version"].text()));
        plan::check_age(locked).and(Err(failure))
    })?;
    for warning in [plan::check(&used, &copies)?, pitfalls::find(&metadata, &used)?].concat() {
        eprintln!("warning: {warning}");
    }
    let clang = clang::find(&used).unwrap_or_else(|message| {
        eprintln!("error: {message}");
        std::process::exit(MISSING_TOOL)
    });
    let profile: Vec<_> = settings["profile"].items().iter().map(Json::text).collect();
    let built = cargo.build(&programs, &profile, clang)?;
    pack(&programs, &built, !settings["include"].items().is_empty())
}

/// Finds a program by its source file or its name.
fn find<'a>(metadata: &'a Json, wanted: &str) -> Result<Program<'a>> {
    let (members, mut all) = (metadata["workspace_members"].items(), Vec::new());
    for package in metadata["packages"].items().iter().filter(|it| members.contains(&it["id"])) {
        let binaries =
            package["targets"].items().iter().filter(|it| it["kind"].items().iter().any(|it| it.text() == "bin"));
        all.extend(binaries.map(|it| Program {
            package: package["id"].text(),
            name: it["name"].text(),
            source: Path::new(it["src_path"].text()),
        }));
    }
    let (root, file) = (files::canonical(Path::new("."))?, files::canonical(Path::new(wanted)));
    let known: Vec<_> =
        all.iter().map(|it| format!("{:?}", it.source.strip_prefix(&root).unwrap_or(it.source))).collect();
    all.into_iter().find(|it| it.name == wanted || files::canonical(it.source) == file).ok_or_else(|| {
        format!(
            "`{wanted}` is not a binary of this project\nhint: under `[app]` in dhow.toml, use one of [{}]",
            known.join(", ")
        )
    })
}

fn pack(programs: &[Program<'_>], built: &[PathBuf], has_files: bool) -> Result {
    let image = Path::new(IMAGE);
    files::remove(image)?;
    if has_files {
        for file in
            output(Command::new("sh").arg(".dhow/select.sh"), "selecting the files to pack")?.split_terminator('\0')
        {
            files::copy(Path::new(file), &image.join(file))?;
        }
    }
    for (index, (program, file)) in programs.iter().zip(built).enumerate() {
        let name = if index == 0 { "app.wasm".to_owned() } else { format!("bin/{}.wasm", program.name) };
        files::copy(file, &image.join(name))?;
    }
    Ok(())
}

/// Runs a command that prints its own errors.
fn output(command: &mut Command, purpose: &str) -> Result<String> {
    let ran = command.stderr(Stdio::inherit()).output().map_err(|err| format!("{purpose}: {err}"))?;
    ran.status.success().then(|| String::from_utf8_lossy(&ran.stdout).into_owned()).ok_or(format!("{purpose} failed"))
}
