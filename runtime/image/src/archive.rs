//! Extracts the program, and the other files if there are any, from the layers of an image.
//!
//! Layers are streamed twice: first to compute the merged file tree, then to extract it. Neither their sizes nor their
//! paths are trusted: files are written only into directories created for them, and links are created last, so nothing
//! is ever written through a link.
//!
//! Modes and owners are dropped, because WASI does not expose them to guests. Devices and pipes are dropped too.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, UNIX_EPOCH};

use dhow_files::{Access, NewFile};
use flate2::read::MultiGzDecoder;
use sha2::{Digest, Sha256};
use tar::EntryType;

use crate::IMAGE_BYTES_MAX;
use crate::manifest::{clean, hex_of};

/// What an image may ask of the node.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    /// Bytes that its program may have.
    program_bytes: u64,
    /// Bytes that its layers may unpack to: far above what an image that was made for one program has.
    pub(crate) unpacked_bytes: u64,
}

/// The limits of every image.
pub(crate) const LIMITS: Limits = Limits { program_bytes: IMAGE_BYTES_MAX, unpacked_bytes: 4 * IMAGE_BYTES_MAX };
/// Bytes of a header that describes another one: a long name, or extended attributes. They are read into memory.
const HEADER_BYTES_MAX: u64 = 1 << 20;
/// The memory that a layer of zstd may ask for to unpack it, as a power of two: 8 MiB, which every decoder has to have by
/// RFC 8878 (3.1.1.1.2) and which no usual level of compression exceeds. One that wants more is refused.
pub(crate) const ZSTD_WINDOW_LOG_MAX: u32 = 23;
/// Files that all layers of an image may have.
pub(crate) const FILES_MAX: usize = 100_000;
/// Bytes of all names in an image, and of what its links lead to, for they are kept in memory: 160 for each file that it may
/// have.
const NAMES_BYTES_MAX: usize = 16 << 20;
/// Directories that a file may lie in: each of them is looked up for each file. The deepest trees have a few dozen.
const DEPTH_MAX: usize = 128;
/// All containers of an image have the same files: nobody writes to them.
const FILE_MODE: u32 = 0o444;
/// A file of this prefix in a layer takes away the file of the rest of its name from those below it…
const WHITEOUT: &str = ".wh.";
/// …and this one takes away all files of its directory.
const OPAQUE: &str = ".wh..wh..opq";

/// Why an image cannot be unpacked.
#[derive(Debug)]
pub(crate) enum ArchiveError {
    /// The image is not as it should be; the text says how.
    Image(String),
    /// It is sound, but has no program; the text says what it has instead.
    NoProgram(String),
    /// The node's own files failed.
    Io(io::Error),
}

impl From<io::Error> for ArchiveError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// An image whose layers have been looked through.
pub(crate) struct Archive {
    layers: Vec<PathBuf>,
    limits: Limits,
    /// What is seen, by path. What lies above something here is a directory or not listed.
    nodes: BTreeMap<String, Node>,
    /// Which of these files is the program, once it was taken out.
    program: Option<Source>,
    /// Whether files get the times in their layers, by which programs tell whether their caches are current.
    pub(crate) keeps_times: bool,
}

/// What lies at a path.
enum Node {
    Directory,
    File(Source),
    /// A symbolic link and its target.
    Link(String),
}

impl Node {
    fn file(&self) -> Option<&Source> {
        match self {
            Self::File(source) => Some(source),
            _ => None,
        }
    }
}

/// Where the bytes of a file are.
#[derive(Clone, PartialEq, Eq)]
struct Source {
    layer: usize,
    /// What the layer calls them; for a hard link the name of another file.
    name: String,
}

/// A program that was taken out.
pub(crate) struct Extracted {
    pub(crate) path: PathBuf,
    pub(crate) digest: String,
    pub(crate) size: u64,
}

impl Archive {
    /// Looks through layers that lie over each other in this order.
    pub(crate) fn open(layers: Vec<PathBuf>, limits: Limits) -> Result<Self, ArchiveError> {
        let nodes = visible(&layers, limits)?;
        Ok(Self { layers, limits, nodes, program: None, keeps_times: true })
    }

    /// Whether there is more than the program and the directories that it lies in.
    pub(crate) fn has_more(&self) -> bool {
        self.nodes.values().filter(|node| !matches!(node, Node::Directory)).count() > 1
    }

    /// Writes the program to a file in `dir`. `named` is the path that the image has for it.
    pub(crate) fn extract(&mut self, named: Option<&str>, dir: &Path) -> Result<Extracted, ArchiveError> {
        // A name without its ending, as some tools write it, means the one with it.
        let names = named.into_iter().flat_map(|path| [path.to_owned(), format!("{path}.wasm")]);
        let source = match names.into_iter().find_map(|path| self.nodes.get(&path)?.file()) {
            Some(source) => source,
            None => only_program(&self.nodes, named)?,
        };
        let Source { layer, name } = self.program.insert(source.clone());
        for entry in open(&self.layers[*layer], &Budget::new(self.limits))?.entries().map_err(broken)? {
            let entry = entry.map_err(broken)?;
            if !entry.header().entry_type().is_file() || name_of(&entry)? != *name {
                continue;
            }
            // No more is read than an archive says that there is.
            let max = self.limits.program_bytes;
            if entry.size() > max {
                return Err(ArchiveError::Image(format!("its program is larger than {max} bytes")));
            }
            let path = dir.join("program");
            let mut file = NewFile::create(&path, Access::Public)?;
            let mut hash = Sha256::new();
            let size = copy(entry, |piece| {
                hash.update(piece);
                file.write_all(piece)
            })?;
            file.commit()?;
            return Ok(Extracted { path, digest: hex_of(&hash.finalize()), size });
        }
        Err(missing(name))
    }

    /// Makes the directory `dir` with everything that is seen. The program, if it was taken out, is at `program` and gets a
    /// second name there. Gives the bytes of the other files.
    pub(crate) fn unpack(&self, program: &Path, dir: &Path) -> Result<u64, ArchiveError> {
        // In their order, those above come first.
        for path in self.directories()? {
            fs::create_dir(dir.join(path)).map_err(unusable)?;
        }
        if self.program.is_some() {
            fs::set_permissions(program, fs::Permissions::from_mode(FILE_MODE))?;
        }
        let mut links = Vec::new();
        // By layer and name in it.
        let mut wanted: Vec<BTreeMap<&str, Vec<PathBuf>>> = vec![BTreeMap::new(); self.layers.len()];
        for (path, node) in &self.nodes {
            let at = dir.join(path);
            match node {
                Node::Directory => {}
                Node::File(source) if self.program.as_ref() == Some(source) => {
                    fs::hard_link(program, at).map_err(unusable)?
                }
                Node::File(source) => wanted[source.layer].entry(&source.name).or_default().push(at),
                Node::Link(target) => links.push((target, at)),
            }
        }
        let mut size = 0;
        let budget = Budget::new(self.limits);
        for (layer, mut wanted) in self.layers.iter().zip(wanted) {
            if wanted.is_empty() {
                continue;
            }
            for entry in open(layer, &budget)?.entries().map_err(broken)? {
                let entry = entry.map_err(broken)?;
                if entry.header().entry_type().is_file()
                    && let Some(places) = wanted.remove(name_of(&entry)?.as_str())
                {
                    let modified_s = entry.header().mtime().ok().filter(|_| self.keeps_times);
                    size += write(entry, &places, modified_s)?;
                }
            }
            if let Some(name) = wanted.keys().next() {
                return Err(missing(name));
            }
        }
        for (target, at) in links {
            symlink(target, at).map_err(unusable)?;
        }
        Ok(size)
    }

    /// All directories, also those that no layer lists: a few long names stand for many.
    fn directories(&self) -> Result<BTreeSet<&str>, ArchiveError> {
        let mut directories = BTreeSet::from([""]);
        for (path, node) in &self.nodes {
            directories.extend(ancestors(path));
            if matches!(node, Node::Directory) {
                directories.insert(path);
            }
            if directories.len() > FILES_MAX {
                return Err(ArchiveError::Image(format!("it has more than {FILES_MAX} directories")));
            }
        }
        Ok(directories)
    }
}

/// Writes a file under all of its names, and returns its size.
fn write(entry: tar::Entry<'_, impl Read>, places: &[PathBuf], modified_s: Option<u64>) -> Result<u64, ArchiveError> {
    let modified = modified_s.and_then(|s| UNIX_EPOCH.checked_add(Duration::from_secs(s)));
    let mut new = File::options();
    let mut file = new.write(true).create_new(true).mode(FILE_MODE).open(&places[0]).map_err(unusable)?;
    let size = copy(entry, |piece| file.write_all(piece))?;
    if let Some(modified) = modified {
        file.set_modified(modified)?;
    }
    for other in &places[1..] {
        fs::hard_link(&places[0], other).map_err(unusable)?;
    }
    Ok(size)
}

/// What layers leave to be seen, from the uppermost down.
#[derive(Default)]
struct Seen {
    nodes: BTreeMap<String, Node>,
    /// What the layers so far have taken away from those below.
    hidden: BTreeSet<String>,
    /// Directories of which they have taken everything away.
    opaque: BTreeSet<String>,
}

impl Seen {
    fn add(&mut self, path: String, node: Node) {
        let is_gone = |dir: &str| self.hidden.contains(dir) || self.opaque.contains(dir);
        let is_no_directory = |dir: &str| self.nodes.get(dir).is_some_and(|above| !matches!(above, Node::Directory));
        if self.hidden.contains(&path) || ancestors(&path).any(|dir| is_gone(dir) || is_no_directory(dir)) {
            return;
        }
        let below = format!("{path}/");
        let is_directory = self.nodes.range(below.clone()..).next().is_some_and(|(next, _)| next.starts_with(&below));
        if matches!(node, Node::Directory) || !is_directory {
            self.nodes.entry(path).or_insert(node);
        }
    }
}

/// The entries of an image so far. A push and a pull apply the same limits through it.
#[derive(Default)]
pub(crate) struct Totals {
    files: usize,
    name_bytes: usize,
}

impl Totals {
    /// Counts an entry, or returns the limit that it exceeds.
    pub(crate) fn add(&mut self, entry: &tar::Entry<'_, impl Read>) -> Result<(), String> {
        let path = entry.path_bytes();
        self.files += 1;
        if self.files > FILES_MAX {
            return Err(format!("it has more than {FILES_MAX} files and folders"));
        }
        self.name_bytes += path.len() + entry.link_name_bytes().map_or(0, |target| target.len());
        if self.name_bytes > NAMES_BYTES_MAX {
            return Err(format!("its file names total more than {NAMES_BYTES_MAX} bytes"));
        }
        if clean(&String::from_utf8_lossy(&path)).matches('/').count() > DEPTH_MAX {
            return Err(format!("it has a file nested more than {DEPTH_MAX} directories deep"));
        }
        Ok(())
    }
}

fn visible(layers: &[PathBuf], limits: Limits) -> Result<BTreeMap<String, Node>, ArchiveError> {
    let mut seen = Seen::default();
    let mut totals = Totals::default();
    let budget = Budget::new(limits);
    for (at, layer) in layers.iter().enumerate().rev() {
        let mut hides = Vec::new();
        let mut covers = Vec::new();
        check_headers(layer, &budget)?;
        for entry in open(layer, &budget)?.entries().map_err(broken)? {
            let entry = entry.map_err(broken)?;
            totals.add(&entry).map_err(ArchiveError::Image)?;
            let path = name_of(&entry)?;
            let (parent, name) = path.rsplit_once('/').unwrap_or(("", &path));
            if name == OPAQUE {
                covers.push(parent.to_owned());
            } else if let Some(name) = name.strip_prefix(WHITEOUT) {
                hides.push(clean(&format!("{parent}/{name}")));
            } else if !path.is_empty() {
                match node(&entry, &path, at) {
                    Some(node) => seen.add(path, node),
                    // It is not kept, but hides what lies below it.
                    None => hides.push(path),
                }
            }
        }
        seen.hidden.extend(hides);
        seen.opaque.extend(covers);
    }
    Ok(seen.nodes)
}

fn node(entry: &tar::Entry<'_, impl Read>, path: &str, layer: usize) -> Option<Node> {
    let target = || Some(String::from_utf8_lossy(&entry.link_name_bytes()?).into_owned());
    match entry.header().entry_type() {
        EntryType::Directory => Some(Node::Directory),
        // Old archives have no other sign of a directory.
        EntryType::Regular if entry.path_bytes().ends_with(b"/") => Some(Node::Directory),
        EntryType::Regular => Some(Node::File(Source { layer, name: path.to_owned() })),
        EntryType::Link => Some(Node::File(Source { layer, name: clean(&target()?) })),
        EntryType::Symlink => within(path, &target()?).map(Node::Link),
        _ => None,
    }
}

/// The target of a link at `path` as guests can follow it: their sandbox refuses those that begin at the root. `None` if it
/// leads out of the image.
fn within(path: &str, target: &str) -> Option<String> {
    let mut depth = path.matches('/').count();
    if let Some(absolute) = target.strip_prefix('/') {
        return Some(format!("./{}{}", "../".repeat(depth), clean(absolute)));
    }
    for part in target.split('/') {
        match part {
            "" | "." => {}
            ".." => depth = depth.checked_sub(1)?,
            _ => depth += 1,
        }
    }
    (!target.is_empty()).then(|| target.to_owned())
}

/// The directories that a path lies in, the root included.
fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    path.match_indices('/').map(|(at, _)| &path[..at]).chain([""])
}

fn only_program<'a>(nodes: &'a BTreeMap<String, Node>, wanted: Option<&str>) -> Result<&'a Source, ArchiveError> {
    let programs = nodes.iter().filter(|(path, _)| path.ends_with(".wasm"));
    let programs: Vec<_> = programs.filter_map(|(path, node)| Some((path, node.file()?))).collect();
    let named = wanted
        .map_or("no entry point".to_owned(), |path| format!("the entry point `/{path}`, which it does not contain"));
    match (programs.as_slice(), wanted) {
        ([(_, one)], None) => Ok(one),
        ([], _) => Err(ArchiveError::NoProgram(format!(
            "it specifies {named}, and has no `.wasm` file; Linux container images are not supported"
        ))),
        (some, _) => {
            let some = some.iter().take(5).map(|(path, _)| format!("`/{path}`")).collect::<Vec<_>>().join(", ");
            Err(ArchiveError::Image(format!("it specifies {named}; its programs are {some}")))
        }
    }
}

/// Gives how many bytes there were.
fn copy(mut from: impl Read, mut to: impl FnMut(&[u8]) -> io::Result<()>) -> Result<u64, ArchiveError> {
    let mut piece = vec![0; 64 << 10];
    let mut size = 0_u64;
    loop {
        let read = from.read(&mut piece).map_err(broken)?;
        if read == 0 {
            return Ok(size);
        }
        size += read as u64;
        to(&piece[..read])?;
    }
}

/// Refuses headers that would fill the memory when they are read.
fn check_headers(layer: &Path, budget: &Budget) -> Result<(), ArchiveError> {
    let mut stated = None;
    for entry in open(layer, budget)?.entries().map_err(broken)?.raw(true) {
        let mut entry = entry.map_err(broken)?;
        let kind = entry.header().entry_type();
        let describes = kind.is_gnu_longname()
            || kind.is_gnu_longlink()
            || kind.is_pax_local_extensions()
            || kind.is_pax_global_extensions();
        if describes && entry.size() > HEADER_BYTES_MAX {
            return Err(ArchiveError::Image(format!("it has a header of {} bytes", entry.size())));
        }
        if kind.is_gnu_sparse() {
            // The list of its holes has no bound.
            return Err(ArchiveError::Image("it has a sparse file; pack it without `tar --sparse`".to_owned()));
        }
        if kind.is_pax_local_extensions() {
            stated = stated_size(&mut entry)?;
        } else if !describes && stated.take().is_some_and(|size| size != entry.size()) {
            // Who reads by that size finds other headers than those that are looked at here.
            return Err(ArchiveError::Image("its headers specify two different sizes for a file".to_owned()));
        }
    }
    Ok(())
}

/// The size that a header gives the next file, if the library that reads the archive would take it from there.
fn stated_size(header: &mut tar::Entry<'_, impl Read>) -> Result<Option<u64>, ArchiveError> {
    let records = header.pax_extensions().map_err(broken)?;
    let size = records.into_iter().flatten().map_while(Result::ok).find(|record| record.key_bytes() == b"size");
    Ok(size.and_then(|record| record.value().ok()?.parse().ok()))
}

fn open(layer: &Path, budget: &Budget) -> Result<tar::Archive<Bounded>, ArchiveError> {
    let mut file = File::open(layer)?;
    let mut magic = [0; 4];
    let got = file.read(&mut magic)?;
    io::Seek::rewind(&mut file)?;
    let file = BufReader::new(file);
    let inner: Box<dyn Read> = match &magic[..got] {
        [0x1f, 0x8b, ..] => Box::new(MultiGzDecoder::new(file)),
        [0x28, 0xb5, 0x2f, 0xfd] => {
            let mut decoder = zstd::Decoder::with_buffer(file)?;
            decoder.window_log_max(ZSTD_WINDOW_LOG_MAX)?;
            Box::new(decoder)
        }
        _ => Box::new(file),
    };
    Ok(tar::Archive::new(Bounded { inner, budget: budget.clone() }))
}

/// What is left to unpack of the layers of one image.
#[derive(Clone)]
struct Budget {
    left: Rc<Cell<u64>>,
    limit: u64,
}

impl Budget {
    /// Layers are read twice before anything is taken out.
    fn new(limits: Limits) -> Self {
        let left = Rc::new(Cell::new(limits.unpacked_bytes.saturating_mul(2)));
        Self { left, limit: limits.unpacked_bytes }
    }
}

/// A reader that gives up where layers unpack to more than any honest ones.
struct Bounded {
    inner: Box<dyn Read>,
    budget: Budget,
}

impl Read for Bounded {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buffer)?;
        let left = self.budget.left.get().checked_sub(read as u64);
        let left =
            left.ok_or_else(|| io::Error::other(format!("it unpacks to more than {} bytes", self.budget.limit)))?;
        self.budget.left.set(left);
        Ok(read)
    }
}

fn name_of<R: Read>(entry: &tar::Entry<'_, R>) -> Result<String, ArchiveError> {
    Ok(clean(&String::from_utf8_lossy(&entry.path_bytes())))
}

fn missing(name: &str) -> ArchiveError {
    ArchiveError::Image(format!("the file `{name}` is missing from its layer"))
}

/// Why a file cannot be made. For a name that no file can have, the image is to blame.
fn unusable(error: io::Error) -> ArchiveError {
    match error.kind() {
        io::ErrorKind::InvalidFilename | io::ErrorKind::InvalidInput => {
            ArchiveError::Image(format!("it has a file with an invalid name: {error}"))
        }
        _ => ArchiveError::Io(error),
    }
}

fn broken(error: io::Error) -> ArchiveError {
    ArchiveError::Image(format!("unpacking a layer failed: {error}"))
}

#[cfg(test)]
mod tests;
