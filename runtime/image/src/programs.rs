//! Finds the programs of an image whose blobs are on this machine, so that a control node can compile them.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use crate::archive::{Archive, ArchiveError, LIMITS};
use crate::manifest::{Content, Descriptor, ImageConfig, MANIFEST_BYTES_MAX, Manifest};
use crate::pull::{Document, mounted};

/// A file with its digest, which has not been verified.
#[derive(Debug)]
pub struct Blob {
    pub digest: String,
    pub path: PathBuf,
    pub size: u64,
}

/// The parts of an image that a control node prepares for nodes.
#[derive(Debug, Default)]
pub struct Contents {
    /// The programs that a container of the image starts with.
    pub programs: Vec<Blob>,
    /// The layers that are not compressed.
    pub plain_layers: Vec<Blob>,
}

/// Reads the image with the digest `manifest`, and writes a program that is inside a layer to the directory `scratch`.
/// The result is empty for anything that no node would run. Blocks.
pub fn contents(manifest: &str, blob_file: &dyn Fn(&str) -> Option<PathBuf>, scratch: &Path) -> io::Result<Contents> {
    let path_of = |digest: &str| blob_file(digest).ok_or(io::ErrorKind::InvalidData);
    let blob_of = |layer: &Descriptor| -> io::Result<Blob> {
        let path = path_of(&layer.digest)?;
        Ok(Blob { digest: layer.digest.clone(), size: fs::metadata(&path)?.len(), path })
    };
    let manifest: Manifest = match read_json(&path_of(manifest)?)? {
        Document::Manifest(manifest) => manifest,
        // Each manifest of an index is pushed by itself.
        Document::Index(_) => return Ok(Contents::default()),
    };
    let programs = match manifest.content() {
        Err(_) => return Ok(Contents::default()),
        Ok(Content::Bare(program)) => vec![blob_of(&program)?],
        Ok(Content::Spin { programs, .. }) => programs.iter().map(blob_of).collect::<io::Result<_>>()?,
        Ok(Content::Files(mut layers)) => {
            let (program, _) = read_json::<ImageConfig>(&path_of(&manifest.config.digest)?)?.start();
            if mounted::command_of(program.as_deref(), &layers).is_some() {
                layers.truncate(1);
            }
            let paths = layers.iter().map(|layer| path_of(&layer.digest)).collect::<Result<_, _>>()?;
            match Archive::open(paths, LIMITS).and_then(|mut archive| archive.extract(program.as_deref(), scratch)) {
                Ok(found) => vec![Blob { digest: found.digest, path: found.path, size: found.size }],
                Err(ArchiveError::Io(error)) => return Err(error),
                Err(ArchiveError::Image(_) | ArchiveError::NoProgram(_)) => return Ok(Contents::default()),
            }
        }
    };
    let plain_layers = manifest.layers.iter().filter(|layer| !layer.is_compressed());
    Ok(Contents { programs, plain_layers: plain_layers.map(blob_of).collect::<io::Result<_>>()? })
}

fn read_json<T: serde::de::DeserializeOwned>(path: &Path) -> io::Result<T> {
    let file = File::open(path)?.take(MANIFEST_BYTES_MAX as u64);
    Ok(serde_json::from_reader(io::BufReader::new(file))?)
}
