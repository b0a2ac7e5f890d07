//! Finds the program that `--image` names, and its place in the container.

use crate::kube::Session;
use crate::project::program;
use anyhow::{Context as _, bail};
use dhow_cli_core::run::job::{Directory, PROGRAM_DIRECTORY};
use dhow_image::{Keyring, Reference, Registries, Sources, Store};
use dhow_runtime_contract::PullPolicy;
use std::collections::BTreeSet;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// A tool.
pub(super) struct Program {
    /// Its path in the container. The toolbox has none.
    path: Option<PathBuf>,
    source: Source,
}

enum Source {
    Toolbox,
    /// A file that is sent with the folder, by its path in it. The tool then sees no file that the folder lacks.
    InFolder(PathBuf),
    Bytes(Vec<u8>),
    /// An image that has not been pulled yet.
    Image(String),
}

impl Program {
    /// Reads and checks a local file. No registry is contacted.
    pub(super) fn find(image: &str, directory: Option<&Directory>) -> anyhow::Result<Self> {
        if dhow_toolbox::is_image(image) {
            return Ok(Self { path: None, source: Source::Toolbox });
        }
        let is_local = super::super::is_pushed(image);
        if image.starts_with("file://") || (is_local && !image.ends_with(".wasm")) {
            bail!("`--job` cannot run `{image}`: name a `.wasm` file of this machine, or an image in a registry");
        }
        let apart = |name: &str| Some(Path::new(PROGRAM_DIRECTORY).join(name));
        if !is_local {
            let reference: Reference = image.parse()?;
            let name = reference.repository.rsplit('/').next().unwrap_or_default();
            return Ok(Self { path: apart(&format!("{name}.wasm")), source: Source::Image(image.to_owned()) });
        }
        let file = Path::new(image);
        let bytes = program::read(file)?;
        check(image, &bytes)?;
        if let Some(directory) = directory
            && let Some(relative) = path_in(&directory.host, file)
        {
            return Ok(Self { path: Some(directory.guest.join(&relative)), source: Source::InFolder(relative) });
        }
        Ok(Self { path: apart(image.rsplit('/').next().unwrap_or(image)), source: Source::Bytes(bytes) })
    }

    /// Returns its name, without a directory or an extension.
    pub(super) fn name(&self) -> &str {
        self.path.as_ref().and_then(|path| path.file_stem()?.to_str()).unwrap_or("toolbox")
    }

    /// Returns the words that run it with these arguments.
    pub(super) fn command(&self, args: &[String]) -> Vec<String> {
        match &self.path {
            Some(path) => [path.to_string_lossy().into_owned()].into_iter().chain(args.iter().cloned()).collect(),
            None if args.is_empty() => vec!["sh".to_owned()],
            None => args.to_vec(),
        }
    }

    /// Returns its path in the folder, if it has one.
    pub(super) fn in_folder(&self) -> Option<&Path> {
        if let Source::InFolder(path) = &self.source { Some(path) } else { None }
    }

    /// Fetches the program of an image. A container of the image itself would start it too early.
    pub(super) async fn pull(&mut self, session: &Session) -> anyhow::Result<()> {
        let Source::Image(name) = &self.source else { return Ok(()) };
        let directory = tempfile::tempdir().context("creating a directory for the image")?;
        let store = Store::open(directory.path())?;
        let registries = Registries::default();
        let secrets = Keyring::default();
        let had = BTreeSet::new();
        let client = Some(&session.client);
        let sources = Sources { client, registries: &registries, secrets: &secrets, allow_files: false, had: &had };
        let pulled = store.pull(registries.short_name(name, &session.client), PullPolicy::Always, sources).await;
        let image = pulled.with_context(|| format!("pulling `{name}`"))?;
        let defaults = &image.defaults;
        let has_files = image.files.is_some() || !image.layers.is_empty() || !image.others.is_empty();
        let has_arguments = !defaults.entrypoint.is_empty() || !defaults.args.is_empty() || defaults.function.is_some();
        if has_files || has_arguments || !defaults.env.is_empty() || defaults.spin.is_some() {
            bail!(
                "`--job` runs only a single program, and the image `{name}` also has files or settings\nhint: run it \
                 with a Job's manifest and `dhow apply`"
            );
        }
        let bytes = program::read(&image.path)?;
        check(name, &bytes)?;
        self.source = Source::Bytes(bytes);
        Ok(())
    }

    /// Adds it to an archive of the container's root, unless the folder or the node has it.
    pub(super) fn pack(&self, archive: &mut tar::Builder<impl Write>) -> io::Result<()> {
        let (Some(path), Source::Bytes(bytes)) = (&self.path, &self.source) else { return Ok(()) };
        let mut header = tar::Header::new_gnu();
        header.set_mode(0o644);
        header.set_size(bytes.len() as u64);
        archive.append_data(&mut header, path.strip_prefix("/").unwrap_or(path), bytes.as_slice())
    }
}

fn check(name: &str, bytes: &[u8]) -> anyhow::Result<()> {
    program::check(&format!("`{name}`"), bytes)?;
    program::runnable(name, bytes).map(drop)
}

/// Returns the path of a file in a folder, if the file is sent under its own name.
fn path_in(folder: &Path, file: &Path) -> Option<PathBuf> {
    let relative = file.canonicalize().ok()?.strip_prefix(folder.canonicalize().ok()?).ok()?.to_owned();
    let is_sent = relative.to_str().is_some() && relative.iter().all(|name| name != ".git");
    (is_sent && relative.file_name() == file.file_name()).then_some(relative)
}
