//! The layers of an image.
//!
//! An input that is not UTF-8 is one layer: tar, gzip or zstd. Text is a listing from which the harness builds layers,
//! because mutations rarely keep a tar checksum valid. Each line is a tar type flag, a name, a space, and the content or
//! link target. An empty line starts the next layer.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use tar::{EntryType, Header};

use crate::Outcome;
use crate::included::image::archive::{Archive, ArchiveError, LIMITS};
use crate::included::image::manifest::digest_of;

/// The limit for the unpacked layers. It is small, so that a short input can exceed it.
const UNPACKED_BYTES_MAX: u64 = 1 << 20;

/// Checks that unpacking writes only into its directory, reports the size that it wrote, and blames every failure on the
/// image.
pub fn run(input: &[u8]) -> Outcome {
    let root = tempfile::tempdir().expect("creating a temporary directory");
    let layers = match str::from_utf8(input) {
        Ok(listing) => listing.split("\n\n").map(build_layer).collect(),
        Err(_) => vec![input.to_vec()],
    };
    let outcome = match unpack(root.path(), &layers) {
        Ok(()) => Outcome::Parsed,
        Err(ArchiveError::Image(_) | ArchiveError::NoProgram(_)) => Outcome::Rejected,
        Err(ArchiveError::Io(error)) => panic!("a fault of the image is blamed on the node: {error}"),
    };
    let outside = walk(root.path(), &root.path().join("image/files")).expect("listing the directory");
    let expected = |path: &Path| path == Path::new("image") || path == Path::new("image/program");
    for path in outside {
        let path = path.strip_prefix(root.path()).expect("the walk stays in the directory");
        let layer = path.to_str().and_then(|name| layers.get(name.parse::<usize>().ok()?));
        match layer {
            Some(layer) => assert_eq!(&fs::read(root.path().join(path)).expect("reading a layer"), layer),
            None => assert!(expected(path), "`{}` is outside the image's directory", path.display()),
        }
    }
    outcome
}

fn unpack(root: &Path, layers: &[Vec<u8>]) -> Result<(), ArchiveError> {
    let paths: Vec<PathBuf> = (0..layers.len()).map(|number| root.join(number.to_string())).collect();
    for (path, layer) in paths.iter().zip(layers) {
        fs::write(path, layer)?;
    }
    let dir = root.join("image");
    fs::create_dir(&dir)?;
    let mut limits = LIMITS;
    limits.unpacked_bytes = UNPACKED_BYTES_MAX;
    let mut archive = Archive::open(paths, limits)?;
    let program = archive.extract(None, &dir)?;
    let bytes = fs::read(&program.path)?;
    assert_eq!((digest_of(&bytes), bytes.len() as u64), (program.digest, program.size));

    let files = dir.join("files");
    let reported = archive.unpack(&program.path, &files)?;
    let mut sizes = BTreeMap::new();
    for path in walk(&files, Path::new(""))? {
        let metadata = path.symlink_metadata()?;
        if metadata.is_file() {
            sizes.insert(metadata.ino(), metadata.len());
        }
    }
    assert_eq!(sizes.values().sum::<u64>(), reported + program.size, "the reported size is wrong");
    // The budget covers two passes over the layers.
    assert!(reported <= 2 * UNPACKED_BYTES_MAX, "{reported} bytes were unpacked");
    Ok(())
}

/// Lists a directory recursively, without `skipped` and without following links.
fn walk(dir: &Path, skipped: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.path() != skipped {
            if entry.file_type()?.is_dir() {
                paths.extend(walk(&entry.path(), skipped)?);
            }
            paths.push(entry.path());
        }
    }
    Ok(paths)
}

/// Builds a tar archive. It fills the name fields directly, because the `tar` crate's setters refuse unsafe paths.
fn build_layer(listing: &str) -> Vec<u8> {
    let mut layer = tar::Builder::new(Vec::new());
    for line in listing.lines() {
        let Some((&flag, rest)) = line.as_bytes().split_first() else { continue };
        let mut parts = rest.splitn(2, |byte| *byte == b' ');
        let (name, mut content) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default().to_vec());
        let (kind, mut header) = (EntryType::new(flag), Header::new_gnu());
        let fill = |field: &mut [u8], bytes: &[u8]| field.iter_mut().zip(bytes).for_each(|(to, from)| *to = *from);
        fill(&mut header.as_old_mut().name, name);
        if kind.is_symlink() || kind.is_hard_link() {
            fill(&mut header.as_old_mut().linkname, &std::mem::take(&mut content));
        } else if kind.is_pax_local_extensions() {
            // A PAX record ends with a newline, which a line cannot contain.
            content.push(b'\n');
        }
        header.set_entry_type(kind);
        header.set_size(content.len() as u64);
        header.set_cksum();
        layer.append(&header, &content[..]).expect("writing to memory succeeds");
    }
    layer.into_inner().expect("writing to memory succeeds")
}
