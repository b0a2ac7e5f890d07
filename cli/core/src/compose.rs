//! Converts Compose files to Kubernetes objects, following the Compose specification.
//!
//! [`load`] reads, interpolates and merges the files into one [`Project`] in the long syntax. [`convert`] selects
//! services and turns them into a [`Plan`]. [`status`] interprets the Pods of a running project.
//!
//! Invariants: files are read through the caller's [`Reader`]. Every key of a selected service is converted, or named
//! in an error or a warning: `node` tracks the keys that the conversion has read, and reports all others.

pub mod anonymous;
mod compat;
mod container;
mod convert;
mod image;
mod load;
mod merge;
mod mounts;
mod network;
mod node;
mod normalize;
mod select;
pub mod shared;
pub mod status;
#[cfg(test)]
mod tests;

pub use convert::{Plan, Selection, Service, convert};
pub use image::{Image, external_hint};
pub use load::{Project, Sources, has_files, is_compose_file, load, project_name};
pub use mounts::external_objects;
pub use network::{PublishedPort, is_unused_shared_name};
pub use select::{Condition, Dependency};

use std::path::{Path, PathBuf};

/// The label with the project's name, on every object of a project.
pub const PROJECT_LABEL: &str = "dhow.dev/compose-project";

/// The label with the service's name, on the objects that belong to one service.
pub const SERVICE_LABEL: &str = "dhow.dev/compose-service";

/// The Pod annotation with a hash of the service's configuration, including the files that it mounts.
pub const HASH_ANNOTATION: &str = "dhow.dev/compose-hash";

/// The annotation of a claim with its volume's name in the files. Several names have the same [`object_name`].
pub const VOLUME_ANNOTATION: &str = "dhow.dev/compose-volume";

/// Maximum size of a Compose file, an env file, a secret, a config or a bind mount: that of a ConfigMap. A larger one
/// is an error.
pub const FILE_BYTES_MAX: usize = 1 << 20;

/// Maximum length of a DNS label and of a label's value.
const NAME_BYTES_MAX: usize = 63;

/// The content of a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry {
    /// The path does not exist.
    Missing,
    /// A file of at most [`FILE_BYTES_MAX`].
    File(Vec<u8>),
    Directory(Listing),
}

/// The entries of a directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    /// Sorted.
    pub names: Vec<String>,
    /// The directory's path without symbolic links.
    pub real_path: PathBuf,
    /// The entries that are symbolic links, with the real paths of their targets.
    pub links: Vec<(String, PathBuf)>,
}

/// Reads a path. The error is the reason, without the path.
pub type Reader<'a> = &'a dyn Fn(&Path) -> Result<Entry, String>;

/// An error or a warning about one place.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{path}: {message}")]
pub struct Diagnostic {
    /// A file, or the path of a key such as `services.web.ports[0]`.
    pub path: String,
    /// The fault and its remedy.
    pub message: String,
}

impl Diagnostic {
    fn new(path: impl ToString, message: impl ToString) -> Self {
        Self { path: path.to_string(), message: message.to_string() }
    }
}

/// Returns the closest DNS label to a Compose name, which may have capitals, `_` and `.`.
pub fn object_name(name: &str) -> String {
    let label: String =
        name.chars().map(|c| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' }).collect();
    let label = label.trim_matches('-');
    let prefix = if label.starts_with(|c: char| c.is_ascii_lowercase()) { "" } else { "x" };
    let label: String = prefix.chars().chain(label.chars()).take(NAME_BYTES_MAX).collect();
    label.trim_end_matches('-').to_owned()
}

/// Returns whether a name is valid as a label's value, or as the part of a label's key after the prefix.
fn is_label(text: &str) -> bool {
    text.len() <= NAME_BYTES_MAX && dhow_api::validate::is_word(text)
}

/// Reads a text file, or returns `None` if it does not exist.
pub fn read_text(read: Reader<'_>, path: &Path) -> Result<Option<String>, Diagnostic> {
    let fault = |message: &str| Diagnostic::new(path.display(), message);
    match read(path).map_err(|why| fault(&why))? {
        Entry::Missing => Ok(None),
        Entry::Directory(_) => Err(fault("is a directory, not a file")),
        Entry::File(bytes) => match dhow_types::decode_text(&bytes) {
            Ok(text) => Ok(Some(text.into_owned())),
            Err(error) => Err(fault(&error.to_string())),
        },
    }
}
