//! Reads text files that users write.

use std::io;
use std::path::Path;

/// Reads a file in any encoding that [`dhow_types::decode_text`] accepts. Other content is an error of the kind
/// `InvalidData`.
pub fn read_user_text(path: impl AsRef<Path>) -> io::Result<String> {
    let bytes = std::fs::read(path)?;
    let text = dhow_types::decode_text(&bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    Ok(text.into_owned())
}
