//! Runs the build commands of a component, and finds their result.

use super::ignored::{Ignored, resolve, rules_at};
use super::image::Image;
use super::{Component, DEVELOPMENT_MANIFESTS, MANIFEST_PATTERNS, MANIFESTS, selection, site};
use crate::{output, signals};
use anyhow::{Context as _, bail};
use dhow_cli_core::project::ignore::Rules;
use dhow_image::SpinApp;
use dhow_languages::packing::{Packer, Packing, is_hidden};
use dhow_languages::recipe::{BUILD_DIRECTORY, IMAGE, Output, SETTINGS, Step};
use dhow_languages::templates::File;
use dhow_languages::tools::Tool;
use rustix::process::{Pid, Signal, kill_process_group};
use std::collections::BTreeSet;
use std::io::{Read as _, Seek as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::process::Command;

/// The interval of the notes about a command that is still running.
const REMINDER: Duration = Duration::from_secs(60);

/// The folders that are searched for a result whose location is not given.
const USUAL_OUTPUTS: [&str; 3] = ["dist", "build", "."];

/// The exit code of a shell that cannot find a program. A build driver that lacks a tool uses it too.
const EXIT_MISSING_TOOL: i32 = 127;

/// The failure of a build's command.
#[derive(Debug)]
pub(crate) struct CommandFailed {
    message: String,
    pub(crate) lacks_tool: bool,
}

impl std::fmt::Display for CommandFailed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for CommandFailed {}

/// Kills a command with all its children when it is dropped.
struct ProcessGroup(Pid);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // The group may have ended already.
        let _killed = kill_process_group(self.0, Signal::KILL);
    }
}

/// Builds a component, and stops its commands at Ctrl-C.
pub(crate) async fn interruptible(component: &Component) -> anyhow::Result<Image> {
    signals::unless_stopped(build(component)).await?
}

/// Builds a component. Dropping the future stops its commands.
pub(crate) async fn build(component: &Component) -> anyhow::Result<Image> {
    let Component { name, directory, recipe } = component;
    let built = async {
        add_files(&directory.join(BUILD_DIRECTORY), &recipe.files)?;
        if let Some(setup) = &recipe.setup {
            let stamp = directory.join(setup.stamp);
            let input = setup.input.to_string();
            if std::fs::read_to_string(&stamp).ok().as_ref() != Some(&input) {
                output::note(format!("installing the dependencies of {name}"));
                run(component, &setup.step, std::io::stderr().into()).await?;
                // A package without dependencies has no such folder yet.
                std::fs::create_dir_all(stamp.parent().unwrap_or(directory))
                    .and_then(|()| std::fs::write(&stamp, input))
                    .with_context(|| format!("writing `{}`", stamp.display()))?;
            }
        }
        output::note(format!("building {name}"));
        let began = Instant::now();
        let mut messages = tempfile::tempfile().context("creating a temporary file")?;
        let mut ignored = Ignored::find(directory, recipe.packing())?;
        ignored.allow_earlier_products();
        add_files(&directory.join(BUILD_DIRECTORY), ignored.list().as_slice())?;
        let ran = run_with_selection(component, &messages, &ignored).await;
        // A file that was left out may be the reason for a failure.
        if ran.is_err() && ignored.packing.packer.embeds() {
            ignored.report(&[]);
        }
        ran?;
        output::note(format!("built {name} in {:.1} s", began.elapsed().as_secs_f32()));
        let mut text = String::new();
        messages
            .rewind()
            .and_then(|()| messages.read_to_string(&mut text))
            .context("reading the compiler's messages")?;
        let result = locate(component, &text)?;
        check_programs(directory, &result)?;
        if result == *directory && site::is_site(directory) {
            ignored = Ignored::find(directory, Packing { packer: Packer::OwnSite, ..recipe.packing() })?;
        }
        let image = pack(directory, &result, &ignored).await?;
        ignored.report(&image.selected);
        if !recipe.steps.is_empty() {
            add_files(&directory.join(BUILD_DIRECTORY), ignored.products(&image.selected)?.as_slice())?;
        }
        anyhow::Ok(image)
    };
    built.await.with_context(|| format!("building `{name}`"))
}

/// Runs the steps, and meanwhile tells their driver which files to pack.
async fn run_with_selection(
    component: &Component,
    messages: &std::fs::File,
    ignored: &Ignored<'_>,
) -> anyhow::Result<()> {
    let steps = run_steps(component, messages);
    let Some(selector) = component.recipe.selector else { return steps.await };
    add_files(&component.directory.join(BUILD_DIRECTORY), &[dhow_languages::selection::script()])?;
    tokio::select! {
        biased;
        Err(err) = selection::serve(&component.directory, selector.0, ignored) => {
            Err(err).context("listing the files to pack")
        }
        ran = steps => ran,
    }
}

async fn run_steps(component: &Component, messages: &std::fs::File) -> anyhow::Result<()> {
    for step in &component.recipe.steps {
        let is_reported = matches!(component.recipe.output, Output::Reported(_));
        let stdout = if is_reported { messages.try_clone()?.into() } else { std::io::stderr().into() };
        run(component, step, stdout).await?;
    }
    Ok(())
}

/// Lets the component's languages examine the result.
fn check_programs(directory: &Path, result: &Path) -> anyhow::Result<()> {
    let used = dhow_languages::ALL.iter().filter(|it| it.project.is_some_and(|it| directory.join(it.0).exists()));
    for check in used.filter_map(|it| it.toolchain.check_program) {
        for file in if result.is_dir() { matching(result, "*.wasm") } else { vec![result.to_owned()] } {
            let program = std::fs::read(&file).with_context(|| format!("reading `{}`", file.display()))?;
            check(&program).map_err(anyhow::Error::msg)?;
        }
    }
    Ok(())
}

/// Loads the result of a build, without the ignored files.
async fn pack(directory: &Path, result: &Path, ignored: &Ignored<'_>) -> anyhow::Result<Image> {
    let withheld = ignored.withheld();
    let is_site = site::is_site(result);
    let is_own_source = ignored.packing.packer == Packer::OwnSite;
    if !is_own_source && (result.join(MANIFESTS).is_dir() || result.join(DEVELOPMENT_MANIFESTS).is_dir()) {
        bail!(
            "the image of `{}` would contain the manifests in it\nhint: set `output` under `[build]` in {SETTINGS} \
             to a folder of its own",
            result.display()
        );
    }
    let inside = result.strip_prefix(directory).unwrap_or(result);
    if let Some(manifest) = SpinApp::manifest_at(result) {
        // The patterns of another manifest are not known.
        let is_known = ignored.packing.packer == Packer::Spin && manifest == directory.join("spin.toml");
        let mut image = Image::load_without(result, &if is_known { withheld } else { BTreeSet::new() }).await?;
        image.selected.retain(|_| is_known);
        return Ok(image);
    }
    let mut selected = Vec::new();
    let mut image = if inside == Path::new(IMAGE) {
        let own = dhow_image::own_files(result);
        for copy in matching(&own, "**/*").into_iter().filter(|copy| copy.is_file()) {
            let folder = copy.strip_prefix(&own)?.parent().and_then(|folder| resolve(directory, folder));
            let Some(file) = folder.zip(copy.file_name()).map(|(folder, name)| folder.join(name)) else { continue };
            if withheld.contains(&file) {
                std::fs::remove_file(&copy).with_context(|| format!("removing `{}`", copy.display()))?;
            }
            selected.push(file);
        }
        Image::load(result).await?
    } else if is_own_source || (result.is_dir() && ignored.may_withhold_in(inside)) {
        let manifests = Rules::NONE.with(directory, MANIFEST_PATTERNS.into_iter().chain([SETTINGS]));
        let tools = Rules::default();
        let mut keeps = |path: &Path| {
            let file = path.strip_prefix(directory).unwrap_or(path);
            let is_in = |rules: &Rules| rules.ignores(path, path.is_dir());
            // A `.gitignore` can take back the default rules.
            let is_unpublished = is_own_source
                && (is_in(&manifests) || (is_in(&tools) && is_in(&rules_at(tools.clone(), directory, path))));
            if is_unpublished || (is_site && is_hidden(path.strip_prefix(result).unwrap_or(path))) {
                return false;
            }
            selected.extend((path.is_symlink() || path.is_file()).then(|| file.to_owned()));
            !withheld.contains(file)
        };
        let published = tempfile::tempdir().context("creating a temporary folder")?;
        copy(result, published.path(), &mut keeps).context("collecting the image's files")?;
        if is_site && !site::is_site(published.path()) {
            ignored.report(&selected);
            bail!("Git or Docker ignores the site's index.html");
        }
        Image::load(published.path()).await?
    } else {
        Image::load(result).await?
    };
    (image.path, image.selected) = (result.to_owned(), selected);
    Ok(image)
}

/// Writes the files that differ, into a folder that Git ignores.
fn add_files(directory: &Path, files: &[File]) -> anyhow::Result<()> {
    let ignore = (!files.is_empty()).then_some((".gitignore", "*\n"));
    for (path, text) in files.iter().map(|file| (file.path, file.text.as_str())).chain(ignore) {
        let path = directory.join(path);
        if std::fs::read_to_string(&path).ok().as_deref() != Some(text) {
            std::fs::create_dir_all(path.parent().unwrap_or(directory))
                .and_then(|()| std::fs::write(&path, text))
                .with_context(|| format!("writing `{}`", path.display()))?;
        }
    }
    Ok(())
}

fn copy(from: &Path, to: &Path, keeps: &mut dyn FnMut(&Path) -> bool) -> std::io::Result<()> {
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let source = entry.path();
        let target = to.join(entry.file_name());
        let kind = entry.file_type()?;
        if !keeps(&source) {
            continue;
        }
        if kind.is_dir() {
            std::fs::create_dir(&target)?;
            copy(&source, &target, keeps)?;
        } else if kind.is_symlink() {
            std::os::unix::fs::symlink(source.read_link()?, target)?;
        } else if kind.is_file() {
            std::fs::copy(source, target)?;
        }
    }
    Ok(())
}

fn shell(directory: &Path, command: &str) -> Command {
    let mut shell = Command::new("sh");
    // A command that asks a question fails instead of waiting.
    shell.args(["-c", command]).current_dir(directory).stdin(Stdio::null());
    shell
}

async fn run(component: &Component, step: &Step, stdout: Stdio) -> anyhow::Result<()> {
    let Component { name, directory, recipe } = component;
    let workdir = directory.join(&step.directory);
    let mut command = shell(&workdir, &step.command);
    command.envs(step.env.iter().cloned()).stdout(stdout).process_group(0);
    // A driver finds the other files of a release from here.
    command.envs(std::env::current_exe().map(|binary| ("DHOW_BINARY", binary)));
    if let Some(environment) = recipe.setup.as_ref().filter(|setup| setup.step != *step).and_then(|it| it.virtual_env) {
        let environment = directory.join(environment);
        let inherited = std::env::var_os("PATH").unwrap_or_default();
        let path = std::env::join_paths([environment.join("bin")].into_iter().chain(std::env::split_paths(&inherited)));
        command.env("PATH", path.context("adding the virtual environment to PATH")?).env("VIRTUAL_ENV", environment);
    }
    let mut child = command.spawn().with_context(|| format!("starting `sh` in `{}`", workdir.display()))?;
    let group = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)).map(ProcessGroup);
    let began = Instant::now();
    let shown = step.command.split(" --config ").next().unwrap_or_default();
    let status = loop {
        let left = recipe.timeout.saturating_sub(began.elapsed());
        match tokio::time::timeout(left.min(REMINDER), child.wait()).await {
            Ok(status) => break status.context("waiting for the build")?,
            Err(_) if left > REMINDER => {
                output::note(format!("still building {name} after {} s", began.elapsed().as_secs()))
            }
            Err(_) => bail!(
                "`{shown}` did not finish within {} s and was stopped\nhint: the command must exit, so turn off its \
                 watch mode, or raise `timeout-seconds` under `[build]` in {SETTINGS}",
                recipe.timeout.as_secs()
            ),
        }
    };
    // A process that the command has left behind could write watched files. Daemons have their own process groups.
    drop(group);
    if status.success() {
        return Ok(());
    }
    let mut message = format!("`{shown}` failed ({status})");
    for tool in recipe.tools() {
        if !is_installed(&tool, directory).await {
            message.push_str(&format!("\nhint: {} is missing: {}", tool.name, tool.install));
        }
    }
    Err(CommandFailed { message, lacks_tool: status.code() == Some(EXIT_MISSING_TOOL) }.into())
}

/// Checks a tool in a component's folder, where files such as `rust-toolchain.toml` apply.
pub(crate) async fn is_installed(tool: &Tool, directory: &Path) -> bool {
    let status = shell(directory, &tool.check).stdout(Stdio::null()).stderr(Stdio::null()).status().await;
    status.is_ok_and(|status| status.success())
}

/// Returns the output of a shell command, if it succeeds.
pub(crate) async fn output_of(command: &str, directory: &Path) -> Option<String> {
    let ran = shell(directory, command).kill_on_drop(true).output().await.ok()?;
    ran.status.success().then(|| String::from_utf8_lossy(&ran.stdout).into_owned())
}

/// Finds the result of a build. `messages` is the output of a compiler that reports it, if it ran.
pub(crate) fn locate(component: &Component, messages: &str) -> anyhow::Result<PathBuf> {
    let directory = &component.directory;
    let (found, expected) = match &component.recipe.output {
        Output::Reported(reporter) => (reporter.results.0(messages, directory), "a .wasm file".to_owned()),
        Output::Path(path) if directory.join(path).exists() => return Ok(directory.join(path).components().collect()),
        Output::Path(pattern) => (matching(directory, pattern), format!("`{pattern}`")),
        Output::Search => {
            let found = USUAL_OUTPUTS.into_iter().map(|folder| match directory.join(folder) {
                site if folder != "." && site::is_site(&site) => vec![site],
                _ => matching(directory, &format!("{folder}/*.wasm")),
            });
            let found = found.flatten().collect();
            (found, "a .wasm file in `dist`, `build` or its own folder".to_owned())
        }
    };
    let hint = format!("hint: set `output` under `[build]` in `{}`", directory.join(SETTINGS).display());
    match found.as_slice() {
        [only] => Ok(only.components().collect()),
        [] => bail!("the build did not produce {expected}\n{hint}"),
        [one, two, ..] => {
            bail!("the build has several results, such as `{}` and `{}`\n{hint}", one.display(), two.display())
        }
    }
}

fn matching(directory: &Path, pattern: &str) -> Vec<PathBuf> {
    let whole = Path::new(&glob::Pattern::escape(&directory.to_string_lossy())).join(pattern);
    glob::glob(&whole.to_string_lossy()).into_iter().flatten().flatten().collect()
}
