//! Runs commands inside a Pod. A command has the files, network and environment of its container, and counts toward
//! that container's usage and limits. It needs no request to the API server, so exec probes keep working while that is
//! unreachable.
//!
//! The command's first word selects the program to run: a `.wasm` file visible to the container; otherwise a program in
//! the image's `/bin`; otherwise an applet of the toolbox, which every node has; otherwise the image's main program,
//! which receives all the words. If that has another name, the user is told.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use dhow_agent::entry;
use dhow_agent::k8s::Pod;
use dhow_agent::{ContainerRef, EventKind, PodEvent, StartFault, spec};
use dhow_engine::{Container, Io};
use dhow_health::phrase::Phrase;
use dhow_image::Image;
use dhow_runtime_contract::{EntryPoint, MqttHome};

use crate::containers::prepare::{SpecRequest, container_spec};
use crate::containers::{Containers, commands, mqtt_home, toolbox};
use crate::events::warning;
use crate::images::file_programs::{Allowed, FileError, FileRequest};
use crate::images::toolbox::is_toolbox;
use crate::volumes::container_files::ContainerFiles;

/// What is kept of the output of a probe's or hook's command for its message.
const OUTPUT_BYTES_MAX: usize = 10 * 1024;
/// What a message quotes of a command's name.
const NAME_CHARS_MAX: usize = 100;

/// A container that is terminated when its owner drops it.
pub(crate) struct OwnedContainer(pub(crate) Container);

impl Drop for OwnedContainer {
    fn drop(&mut self) {
        self.0.kill();
    }
}

/// Runs a command of a probe or hook; what it says goes into the error. Dropped, it ends the command.
pub(crate) async fn run(
    containers: &Containers,
    at: &ContainerRef,
    pod: &Pod,
    command: Vec<String>,
    timeout: Duration,
) -> Result<(), String> {
    let capture = Io::Capture { max_bytes: OUTPUT_BYTES_MAX };
    let command = Command { words: command, io: capture, env: Vec::new() };
    let StartedCommand { container, substitution, .. } = start(containers, at, pod, command).await?;
    let Some(substitution) = substitution else { return outcome(&container, timeout).await };
    let was_told = containers.sandboxes.with(&at.uid, |sandbox| {
        sandbox.running.get_mut(&at.container).map(|running| std::mem::replace(&mut running.lacks_command, true))
    });
    if was_told.flatten() == Some(false) {
        // Not a warning, because the program may well understand these arguments.
        let message = format!("A probe or hook of container {}: {substitution}", at.container);
        let event = warning(pod, &at.uid, "CommandNotFound", message);
        containers.events.record(PodEvent { kind: EventKind::Normal, ..event });
    }
    outcome(&container, timeout).await.map_err(|why| format!("{substitution}: {why}"))
}

async fn outcome(container: &OwnedContainer, timeout: Duration) -> Result<(), String> {
    match tokio::time::timeout(timeout, container.0.wait()).await {
        Ok(exit) if exit.code == 0 => Ok(()),
        Ok(exit) => {
            let output = String::from_utf8_lossy(&container.0.captured()).trim_end().to_owned();
            Err(if output.is_empty() { format!("command exited with code {}", exit.code) } else { output })
        }
        Err(_) => Err(format!("command timed out after {}s", timeout.as_secs())),
    }
}

/// A command that runs.
pub(crate) struct StartedCommand {
    pub(crate) container: OwnedContainer,
    /// Whether it is the toolbox, which hears a terminal's keys as bytes.
    pub(crate) is_toolbox: bool,
    /// Says what runs, if that is not what the command names.
    pub(crate) substitution: Option<String>,
}

/// What is to be run, and how.
pub(crate) struct Command {
    pub(crate) words: Vec<String>,
    pub(crate) io: Io,
    /// Variables beside those of the container.
    pub(crate) env: Vec<(String, String)>,
}

/// The program that a command means.
enum Program {
    /// The `.wasm` file that its first word names.
    File,
    Named(Box<Image>),
    Toolbox,
    Own,
}

/// Removes the function from a first word of the form `FILE#FUNCTION`, and returns it.
fn take_function(words: &mut [String]) -> Option<String> {
    let word = words.first_mut()?;
    let (file, function) = entry::split(word);
    let function = function.map(str::to_owned);
    word.truncate(file.len());
    function
}

fn program_of(words: &[String], view: &ContainerFiles, named: Option<Image>) -> Program {
    let Some(word) = words.first() else { return Program::Own };
    match (word.ends_with(".wasm") && view.may_have(word), named) {
        (true, _) => Program::File,
        (_, Some(image)) => Program::Named(Box::new(image)),
        _ if dhow_toolbox::applet(word).is_some() => Program::Toolbox,
        _ => Program::Own,
    }
}

/// Whether a word means the program of an image that has no files, where that program has no path.
async fn is_bare_program(
    containers: &Containers,
    namespace: &str,
    own: &Image,
    view: &ContainerFiles,
    word: &str,
) -> bool {
    if !word.ends_with(".wasm") || own.files.is_some() || view.is_mounted(word) {
        return false;
    }
    let view = view.clone();
    let path = word.to_owned();
    let is_missing = move || Ok(view.open(&path).is_err_and(|error| error.kind() == ErrorKind::NotFound));
    containers.mounter.on_disk(namespace, is_missing).await.unwrap_or(false)
}

/// Explains that the container's own program runs, unless the command has one of its names.
fn substitution(word: &str, own_names: &[&str]) -> Option<String> {
    let own = own_names.first()?;
    own_names.iter().all(|name| spec::program_name(name) != spec::program_name(word)).then(|| {
        format!(
            "{} `{word:.NAME_CHARS_MAX$}`, so a second instance of its program \
             `{own:.NAME_CHARS_MAX$}` was started with these arguments",
            Phrase::NoCommand
        )
    })
}

/// Starts a command in a container's sandbox.
pub(crate) async fn start(
    containers: &Containers,
    at: &ContainerRef,
    pod: &Pod,
    command: Command,
) -> Result<StartedCommand, String> {
    let Command { mut words, io, env } = command;
    let function = take_function(&mut words);
    let sandbox = containers.sandboxes.with(&at.uid, |s| {
        let running = s.running.get(&at.container).map(|running| (running.attempt, running.container.clone()));
        (s.net.clone(), s.ips, s.volumes.clone(), s.images.get(&at.container).cloned().zip(running))
    });
    let (net, ips, volumes, found) = sandbox.ok_or("the container no longer exists")?;
    let (own, (attempt, within)) = found.ok_or("the container no longer exists")?;
    let fault = |fault: StartFault| match fault {
        StartFault::Config(why) | StartFault::Create(why) | StartFault::Run(why) => why,
    };
    let given = within.env();
    let request = SpecRequest { pod, at, attempt, ips, volumes: &volumes, env: given.clone(), number: 0, image: &own };
    let (mut spec, view) = container_spec(containers, request).await.map_err(fault)?;
    let means_own = function.is_some() && is_bare_program(containers, &spec.namespace, &own, &view, &words[0]).await;
    let which =
        if means_own { Program::Own } else { program_of(&words, &view, commands::named(containers, &own, &words)) };
    let is_toolbox = matches!(which, Program::Toolbox) || (matches!(which, Program::Own) && is_toolbox(&own));
    let is_file = matches!(which, Program::File | Program::Named(_));
    if !matches!(which, Program::Own) {
        // The manifest describes the image's own program only.
        spec.spin = None;
    }
    let images = &containers.images;
    let loaded = match which {
        Program::File => {
            let private = containers.layout.private(&at.uid, &at.container, attempt);
            let dir = private.ok_or("the container no longer exists")?.on_disk.join("exec");
            let allowed = if images.forbids_unsigned_files() {
                let files = view.image_dir(&words[0]).map(|dir| dir.root.clone());
                Allowed::FromImage { files, path: words[0].trim_start_matches('/').into() }
            } else {
                Allowed::Any
            };
            let files = view.clone();
            let path = words[0].clone();
            let request =
                FileRequest { pod, container: &within, dir, file: Arc::new(move || files.open(&path)), allowed };
            match Box::pin(images.file_programs.load(request)).await {
                Err(unreadable @ FileError::Read(_)) => {
                    return Err(format!("{:.NAME_CHARS_MAX$}: {unreadable}", words[0]));
                }
                loaded => loaded.map_err(|err| err.to_string()),
            }
        }
        Program::Toolbox => images.program(pod, &images.toolbox().await?).await.map_err(fault),
        Program::Named(image) => images.program(pod, &image).await.map_err(fault),
        Program::Own => images.program(pod, &own).await.map_err(fault),
    };
    let program = loaded.inspect_err(|why| {
        let message = format!("Cannot load the program of a command in container \"{}\": {why}", at.container);
        containers.events.record(warning(pod, &at.uid, "FailedExec", message));
    })?;
    // The command of a handler exists to interpret such words, as in `python manage.py migrate`.
    let is_second_instance = !is_toolbox && !is_file && !means_own && program.entry() == EntryPoint::Command;
    let image = spec::container(pod, &at.container).and_then(|container| container.image.as_ref());
    let main_name = spec.args.first().filter(|_| commands::named(containers, &own, &spec.args).is_none());
    let own_names: Vec<&str> = main_name.into_iter().chain(image).map(String::as_str).collect();
    let substitution = words.first().filter(|_| is_second_instance).and_then(|word| substitution(word, &own_names));
    let program = match function.as_deref().filter(|name| *name != "_start") {
        Some(name) => match program.as_function(name) {
            None if entry::ORDINARY.contains(&name) => program.as_command(),
            None => return Err(entry::missing_function(name)),
            called => called,
        },
        None => program.as_command(),
    };
    let Some(program) = program else {
        if is_file {
            return Err("the program has no command to run: it only serves HTTP requests".to_owned());
        }
        let word = words.first().map_or("", String::as_str);
        return Err(format!(
            "exec: \"{word}\": executable file not found: the toolbox has no such program, and the container's \
             program only serves HTTP requests; try `sh`"
        ));
    };
    if is_toolbox && (matches!(io, Io::Streams { .. }) || toolbox::reads_state(&words)) {
        spec.mounts.extend(toolbox::window(containers, at, attempt, &view).await);
    }
    if is_toolbox
        && !view.mounts.iter().any(|mount| mount.guest == MqttHome::SET_ASIDE_PATH)
        && let Some(home) = mqtt_home::of(&containers.layout, pod, &at.container, &own)
    {
        spec.mounts.extend(mqtt_home::mount(home).await);
    }
    let missing: Vec<_> = env.into_iter().filter(|(name, _)| !given.iter().any(|(known, _)| known == name)).collect();
    if !missing.is_empty() {
        spec.env = given.iter().cloned().chain(missing).collect();
    }
    spec.args = if is_toolbox { toolbox::arguments(words) } else { words };
    let container = OwnedContainer(containers.engine.exec(&within, &program, spec, io, net));
    Ok(StartedCommand { container, is_toolbox, substitution })
}

#[cfg(test)]
mod tests {
    use super::*;
    use dhow_runtime_contract::Mount;

    #[test]
    fn only_a_name_that_the_program_lacks_is_explained() {
        for (word, is_explained) in [
            ("podcli", true),
            ("/none/x.wasm", true),
            ("server", false),
            ("/bin/podinfo", false),
            ("podinfo.wasm", false),
        ] {
            let found = substitution(word, &["./server", "example.com/team/podinfo:6"]);
            assert_eq!(found.is_some(), is_explained, "{word}");
        }
    }

    #[test]
    fn the_first_word_says_which_program_is_meant() {
        let host = "/host".into();
        let below = "".into();
        let mount =
            Mount { host, below, guest: "/data".to_owned(), read_only: false, volume: None, is_persistent: false };
        let view = ContainerFiles { mounts: vec![mount], ..ContainerFiles::default() };
        for (line, expected) in [
            ("/data/x.wasm a", "file"),
            ("/nowhere/x.wasm", "own"),
            ("/data/sh", "own"),
            ("sh -c x", "toolbox"),
            ("/bin/ls", "toolbox"),
            ("tool env", "own"),
            ("", "own"),
        ] {
            let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
            let found = match program_of(&words, &view, None) {
                Program::File | Program::Named(_) => "file",
                Program::Toolbox => "toolbox",
                Program::Own => "own",
            };
            assert_eq!(found, expected, "{line}");
        }
    }
}
