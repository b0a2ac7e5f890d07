//! Packs an interpreted application as mounted layers: its runtime, its dependencies and its own files.
//!
//! A layer is compressed again only when the metadata of its files has changed.

use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use dhow_files::{Access, if_found};
use flate2::Compression;
use flate2::write::GzEncoder;
use serde::Deserialize;
use serde_json::json;
use sha2::{Digest as _, Sha256};
use tar::{EntryType, Header};

use super::{PackError, entries, finish, new_archive};
use crate::IMAGE_BYTES_MAX;
use crate::archive::{FILES_MAX, LIMITS};
use crate::manifest::{DIRECTORY, Descriptor, GZIP_LAYER, MOUNTED_LAYERS_MAX, clean, digest_of};
use crate::push::{Layer, Layers, Upload};

/// The file that makes a directory such an application.
pub(super) const DESCRIPTION: &str = "dhow-image.json";
/// The application's own files, both beside the description and in the image.
pub(super) const APP: &str = "app";
const CACHE: &str = "cache";
/// The program in the runtime's folder.
const PROGRAM: &str = "app.wasm";
const VERSION: u32 = 1;
/// An upper estimate of what an archive adds to a file: its header, a long name and padding.
const ENTRY_BYTES: u64 = 2048;

/// Its paths are absolute, or relative to its directory.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Description {
    version: u32,
    runtime: PathBuf,
    /// The name by which commands find the runtime's program.
    name: String,
    args: Vec<String>,
    #[serde(default)]
    env: BTreeMap<String, String>,
    /// Folders by their paths below `/app`.
    #[serde(default)]
    dependencies: BTreeMap<String, PathBuf>,
}

/// The content of one layer.
struct Listing {
    directory: String,
    /// Empty directories at which other layers are mounted.
    mount_points: Vec<String>,
    entries: Vec<Entry>,
}

struct Entry {
    name: PathBuf,
    source: PathBuf,
    meta: Metadata,
}

pub(super) fn pack(dir: &Path) -> Result<Upload, PackError> {
    let Description { runtime, name, args, env, dependencies, .. } = describe(&dir.join(DESCRIPTION))?;
    let runtime = dir.join(runtime);
    let entrypoint = format!("bin/{name}.wasm");
    let source = runtime.join(PROGRAM);
    let source = source.canonicalize().map_err(reading(&source))?;
    let program = fs::read(&source).map_err(reading(&source))?;
    let mut root = Listing::of(&runtime, "", vec![APP.to_owned()])?;
    root.entries.retain(|entry| entry.name != Path::new(PROGRAM));
    let meta = source.metadata().map_err(reading(&source))?;
    root.entries.push(Entry { name: entrypoint.clone().into(), source, meta });

    let mut listings = vec![root];
    for (path, source) in &dependencies {
        listings.push(Listing::of(&dir.join(source), &format!("{APP}/{path}"), Vec::new())?);
    }
    let mount_points = listings[1..].iter().map(|listing| listing.directory.clone()).collect();
    listings.push(Listing::of(&dir.join(APP), APP, mount_points)?);

    check("files and folders", FILES_MAX as u64, 1, &listings, listings.iter().map(Listing::count))?;
    check("MiB of files", LIMITS.unpacked_bytes, 1 << 20, &listings, listings.iter().map(Listing::bytes))?;
    let layers = listings.iter().enumerate().map(|(at, it)| it.cached(&dir.join(CACHE).join(at.to_string())));
    let layers: Vec<Layer> = layers.collect::<Result<_, _>>()?;
    check("MiB after compression", IMAGE_BYTES_MAX, 1 << 20, &listings, layers.iter().map(|it| it.descriptor.size))?;

    let env: Vec<String> = env.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let start =
        json!({"Entrypoint": [format!("/{entrypoint}")], "Cmd": args, "Env": env, "WorkingDir": format!("/{APP}")});
    Ok(Upload { program: program.into(), files: Some(Layers { layers, start }) })
}

fn describe(path: &Path) -> Result<Description, PackError> {
    let invalid = |why: String| reading(path)(io::Error::other(why));
    let text = fs::read(path).map_err(reading(path))?;
    let description: Description = serde_json::from_slice(&text).map_err(|error| invalid(error.to_string()))?;
    let dependencies = &description.dependencies;
    let max = MOUNTED_LAYERS_MAX - 2;
    if description.version != VERSION {
        return Err(invalid(format!("its version is {}, not {VERSION}; build it again", description.version)));
    }
    if dependencies.len() > max {
        return Err(invalid(format!("it has {} folders of dependencies; the limit is {max}", dependencies.len())));
    }
    if let Some(path) = dependencies.keys().find(|path| path.is_empty() || clean(path) != **path) {
        return Err(invalid(format!("`{path}` is not a plain relative path")));
    }
    Ok(description)
}

/// Compares the sum of an amount for each layer with its limit. Messages count in multiples of `unit`.
fn check(
    what: &'static str,
    limit: u64,
    unit: u64,
    listings: &[Listing],
    amounts: impl Iterator<Item = u64> + Clone,
) -> Result<(), PackError> {
    let total: u64 = amounts.clone().sum();
    match amounts.zip(listings).max_by_key(|(amount, _)| *amount) {
        Some((_, largest)) if total > limit => Err(PackError::Exceeds {
            what,
            found: total.div_ceil(unit),
            limit: limit / unit,
            largest: format!("/{}", largest.directory),
        }),
        _ => Ok(()),
    }
}

impl Listing {
    fn of(source: &Path, directory: &str, mount_points: Vec<String>) -> Result<Self, PackError> {
        let mut listing = Self { directory: directory.to_owned(), mount_points, entries: Vec::new() };
        listing.add(source, Path::new(directory))?;
        Ok(listing)
    }

    fn add(&mut self, dir: &Path, parent: &Path) -> Result<(), PackError> {
        for source in entries(dir)? {
            let name = parent.join(source.file_name().unwrap_or_default());
            if self.mount_points.iter().any(|point| name == Path::new(point)) {
                continue;
            }
            let meta = source.symlink_metadata().map_err(reading(&source))?;
            if meta.is_dir() {
                self.entries.push(Entry { name: name.clone(), source: source.clone(), meta });
                self.add(&source, &name)?;
            } else if meta.is_file() || meta.is_symlink() {
                self.entries.push(Entry { name, source, meta });
            }
        }
        Ok(())
    }

    fn empty_directories(&self) -> impl Iterator<Item = &String> {
        [&self.directory].into_iter().chain(&self.mount_points).filter(|path| !path.is_empty())
    }

    fn count(&self) -> u64 {
        (self.entries.len() + self.empty_directories().count()) as u64
    }

    fn bytes(&self) -> u64 {
        let files = self.entries.iter().filter(|entry| entry.meta.is_file());
        files.map(|entry| entry.meta.len()).sum::<u64>() + self.count() * ENTRY_BYTES
    }

    /// Includes the time of the last change of status, because package managers set the time of modification.
    fn fingerprint(&self) -> String {
        let mut hash = Sha256::new_with_prefix(format!("{VERSION} {:?} {:?}", self.directory, self.mount_points));
        for Entry { name, meta, .. } in &self.entries {
            let state = format!("\0{} {} {} {}\0", meta.ino(), meta.len(), meta.ctime(), meta.ctime_nsec());
            hash.update([name.as_os_str().as_encoded_bytes(), state.as_bytes()].concat());
        }
        hex::encode(hash.finalize())
    }

    /// Returns the layer, from `file` if that is current. It has a line of JSON and then the compressed archive.
    fn cached(&self, file: &Path) -> Result<Layer, PackError> {
        let fingerprint = self.fingerprint();
        let known = if_found(fs::read(file)).map_err(reading(file))?.map(Bytes::from).and_then(|mut archive| {
            let head = archive.split_to(archive.iter().position(|byte| *byte == b'\n')? + 1);
            let (of, descriptor, diff_id): (String, Descriptor, String) = serde_json::from_slice(&head).ok()?;
            let is_current = of == fingerprint && descriptor.size == archive.len() as u64;
            is_current.then_some(Layer { descriptor, diff_id, archive })
        });
        if let Some(layer) = known {
            return Ok(layer);
        }
        let layer = self.compress()?;
        let head = format!("{}\n", json!([fingerprint, layer.descriptor, layer.diff_id]));
        let written = fs::create_dir_all(file.parent().unwrap_or(file))
            .and_then(|()| dhow_files::write(file, &[head.as_bytes(), &layer.archive[..]].concat(), Access::Public));
        if let Err(error) = written {
            tracing::debug!(path = %file.display(), %error, "caching a layer failed");
        }
        Ok(layer)
    }

    fn compress(&self) -> Result<Layer, PackError> {
        let failed = reading(Path::new(&self.directory));
        let mut archive = new_archive();
        for path in self.empty_directories() {
            let mut header = Header::new_gnu();
            header.set_entry_type(EntryType::Directory);
            header.set_mode(0o755);
            header.set_size(0);
            archive.append_data(&mut header, path, io::empty()).map_err(&failed)?;
        }
        for Entry { name, source, .. } in &self.entries {
            archive.append_path_with_name(source, name).map_err(reading(source))?;
        }
        let plain = finish(archive, Path::new(&self.directory))?;
        let mut encoder = GzEncoder::new(Vec::new(), Compression::new(3));
        let archive = encoder.write_all(&plain).and_then(|()| encoder.finish()).map_err(&failed)?;
        let mut descriptor = Descriptor::of(GZIP_LAYER, &archive);
        descriptor.annotations.insert(DIRECTORY.to_owned(), format!("/{}", self.directory));
        Ok(Layer { descriptor, diff_id: digest_of(&plain), archive: archive.into() })
    }
}

fn reading(path: &Path) -> impl Fn(io::Error) -> PackError {
    move |source| PackError::Io { path: path.to_owned(), source }
}
