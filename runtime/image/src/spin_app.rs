//! Packs a directory with a `spin.toml` as an image, in the layout that `spin registry push` uses.

mod files;
mod manifest;
mod sources;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use bytes::Bytes;
use dhow_spin::{AllowedHosts, HostError, VariableError, Variables};
use dhow_tasks::BoxFuture;
use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{Value, json};

use crate::IMAGE_BYTES_MAX;
use crate::archive::FILES_MAX;
use crate::manifest::{
    MANIFEST_BYTES_MAX, SPIN_APPLICATION, SPIN_ARCHIVE, SPIN_FILE, SPIN_LAYERS_MAX, SPIN_PROGRAM, digest_of,
};
use crate::pull::lock::LockedApp;
use manifest::AppManifest;

const MANIFEST_NAME: &str = "spin.toml";
/// A file up to this size is stored in the lock file instead of in a layer.
const INLINE_BYTES_MAX: usize = 128;

/// The reason that a Spin application cannot be packed.
#[derive(Debug, thiserror::Error)]
#[error("`{}`: {problem}", manifest.display())]
pub struct SpinAppError {
    manifest: PathBuf,
    problem: String,
}

/// A Spin application that is ready to be pushed.
#[derive(Clone, Debug)]
pub struct SpinApp {
    /// The ID and program of each component that has a trigger.
    pub programs: Vec<(String, Bytes)>,
    /// The digest of the lock file, which covers everything else in the image.
    pub digest: String,
    /// Whether it has an HTTP trigger. With Wagi, its programs do not show that.
    pub serves_http: bool,
    /// Settings of the manifest that have no effect.
    pub warnings: Vec<String>,
    /// The files that the manifest selects in its directory, including the withheld ones.
    pub selected: Vec<PathBuf>,
    /// The media type and content of each layer.
    pub(crate) layers: Vec<(&'static str, Bytes)>,
}

/// The files of one component, by their paths in the guest.
type Contents = BTreeMap<String, Bytes>;

impl SpinApp {
    /// The manifest that `path` refers to: a `.toml` file, or the `spin.toml` in a directory.
    pub fn manifest_at(path: &Path) -> Option<PathBuf> {
        match path.is_dir() {
            true => Some(path.join(MANIFEST_NAME)).filter(|manifest| manifest.exists()),
            false => path.extension().is_some_and(|extension| extension == "toml").then(|| path.to_owned()),
        }
    }

    /// Reads a manifest and everything that it refers to. The same files give the same image.
    ///
    /// It leaves out the files in `withheld`, whose paths are relative to the manifest's directory.
    pub fn pack<'a>(manifest: &'a Path, withheld: &'a BTreeSet<PathBuf>) -> BoxFuture<'a, Result<Self, SpinAppError>> {
        Box::pin(async move {
            pack(manifest, withheld).await.map_err(|problem| SpinAppError { manifest: manifest.to_owned(), problem })
        })
    }
}

async fn pack(path: &Path, withheld: &BTreeSet<PathBuf>) -> Result<SpinApp, String> {
    let text = read(path, MANIFEST_BYTES_MAX as u64).map_err(|error| error.to_string())?;
    let text = dhow_types::decode_text(&text).map_err(|error| error.to_string())?;
    let manifest = AppManifest::parse(&text)?;
    let root = path.parent().filter(|dir| *dir != Path::new("")).unwrap_or(Path::new("."));
    let mut lock = manifest.lock();
    // Mistakes in the manifest are reported before anything is downloaded.
    let used = check(&lock)?;
    let mut programs = Vec::new();
    let mut contents = Vec::new();
    let mut warnings = Vec::new();
    let mut room = IMAGE_BYTES_MAX;
    let mut directories = Vec::new();
    let mut selected = Vec::new();
    for (id, component) in manifest.components.iter().filter(|(id, _)| used.contains(id)) {
        let in_component = |problem| format!("component `{id}`: {problem}");
        programs.push((id.clone(), sources::program(root, component, &manifest).await.map_err(in_component)?));
        let mut warn = |warning| warnings.push(in_component(warning));
        let found =
            files::find(root, &component.files, &component.exclude_files, withheld, &mut warn).map_err(in_component)?;
        contents.push(read_files(found.files, &mut room).map_err(in_component)?);
        selected.extend(found.selected);
        directories.push(found.directories);
    }
    let count: usize = contents.iter().map(Contents::len).sum();
    if count > FILES_MAX {
        return Err(format!("the application has {count} files; the limit is {FILES_MAX}"));
    }
    let components = lock["components"].as_array_mut().expect("a lock file has a list of components");
    components.retain(|component| used.iter().any(|id| component["id"] == **id));
    for ((component, (_, program)), files) in components.iter_mut().zip(&programs).zip(&contents) {
        component["source"] = json!({"content_type": "application/wasm", "digest": digest_of(program)});
        component["files"] = files.iter().map(locked_file).collect();
    }
    for (component, directories) in components.iter_mut().zip(directories).filter(|(_, paths)| !paths.is_empty()) {
        component["dhow_directories"] = json!(directories);
    }
    let serves_http = lock["triggers"].as_array().into_iter().flatten().any(|it| it["trigger_type"] == "http");
    let lock = Bytes::from(lock.to_string());
    if lock.len() > MANIFEST_BYTES_MAX {
        return Err(format!("its settings and the list of its files exceed {} MiB", MANIFEST_BYTES_MAX >> 20));
    }
    let mut layers = layers(&programs, &contents)?;
    layers.push((SPIN_APPLICATION, lock.clone()));
    Ok(SpinApp { programs, digest: digest_of(&lock), serves_http, warnings, selected, layers })
}

/// Applies a node's checks to a lock file, and returns the IDs of the components that would run.
fn check(lock: &Value) -> Result<Vec<String>, String> {
    let locked: LockedApp = serde_json::from_value(lock.clone()).map_err(|error| error.to_string())?;
    let mut used = Vec::new();
    for (_, mut component) in locked.describe()? {
        // Required variables have no values yet, so only the entries without them can be checked.
        component.variables.clear();
        let defaults = Variables::new(&component, &[]).map_err(|error| error.to_string())?;
        for entry in component.allowed_outbound_hosts.chunks(1) {
            match AllowedHosts::new(entry, &defaults) {
                Ok(_) | Err(HostError::Variable(VariableError::Missing(_))) => {}
                Err(error) => return Err(format!("component `{}`: {error}", component.id)),
            }
        }
        used.push(component.id);
    }
    Ok(used)
}

fn read_files(files: BTreeMap<String, PathBuf>, room: &mut u64) -> Result<Contents, String> {
    let mut contents = Contents::new();
    for (guest, path) in files {
        let content = read(&path, *room).map_err(|error| match error.kind() {
            io::ErrorKind::FileTooLarge => format!("the application's `files` exceed {} MiB", IMAGE_BYTES_MAX >> 20),
            _ => format!("reading `{}` failed: {error}", path.display()),
        })?;
        *room -= content.len() as u64;
        contents.insert(guest, content);
    }
    Ok(contents)
}

fn read(path: &Path, bytes_max: u64) -> io::Result<Bytes> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(bytes_max + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, format!("it is larger than {bytes_max} bytes")));
    }
    Ok(bytes.into())
}

fn locked_file((path, content): (&String, &Bytes)) -> Value {
    let mut file = json!({"path": path, "digest": digest_of(content)});
    if content.len() <= INLINE_BYTES_MAX {
        file["inline"] = STANDARD_NO_PAD.encode(content).into();
    }
    file
}

/// A layer for each distinct program and file. If those are too many, the files go into one archive.
fn layers(programs: &[(String, Bytes)], contents: &[Contents]) -> Result<Vec<(&'static str, Bytes)>, String> {
    let by_digest = |content: &Bytes| (digest_of(content), content.clone());
    let programs: BTreeMap<_, _> = programs.iter().map(|(_, program)| by_digest(program)).collect();
    let files = contents.iter().flat_map(Contents::values).filter(|content| content.len() > INLINE_BYTES_MAX);
    let files: BTreeMap<_, _> = files.map(by_digest).collect();
    let mut layers: Vec<_> = programs.into_values().map(|program| (SPIN_PROGRAM, program)).collect();
    if layers.len() + files.len() < SPIN_LAYERS_MAX {
        layers.extend(files.into_values().map(|content| (SPIN_FILE, content)));
    } else {
        layers.push((SPIN_ARCHIVE, archive(&files).map_err(|error| format!("archiving its files failed: {error}"))?));
    }
    Ok(layers)
}

/// Readers find a file in the archive by its digest, so the names do not matter.
fn archive(files: &BTreeMap<String, Bytes>) -> io::Result<Bytes> {
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
    for (number, content) in files.values().enumerate() {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        archive.append_data(&mut header, number.to_string(), &content[..])?;
    }
    Ok(archive.into_inner()?.finish()?.into())
}
