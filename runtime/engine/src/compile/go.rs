//! Recognizes programs that Go's compiler has made, which find their working directory in a way of their own.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek};
use std::path::Path;

use wasmparser::{BinaryReader, ProducersSectionReader};

/// The magic number and version of a module or component.
const HEADER_BYTES: u64 = 8;
/// Section identifiers. The last two are those of a component.
const CUSTOM: u8 = 0;
const MODULE: u8 = 1;
const COMPONENT: u8 = 4;
/// A larger custom section is not a list of producers.
const PRODUCERS_BYTES_MAX: u64 = 4096;
/// Sections that are examined. A component with many imports has a few thousand.
const SECTIONS_MAX: usize = 100_000;

/// Whether a valid program or one of its modules names Go's compiler as its producer. Skips the bodies of sections.
pub(crate) fn is_go(wasm: &Path) -> io::Result<bool> {
    let mut file = BufReader::new(File::open(wasm)?);
    let end = file.get_ref().metadata()?.len();
    // The end of the module that is being read, within which no section is nested.
    let mut module_end = if read::<8>(&mut file)?[6] == 0 { end } else { 0 };
    for _ in 0..SECTIONS_MAX {
        let at = file.stream_position()?;
        if at >= end {
            break;
        }
        let [id] = read(&mut file)?;
        let size = read_size(&mut file)?;
        let skip = match id {
            CUSTOM if size <= PRODUCERS_BYTES_MAX => {
                let mut section = vec![0; size as usize];
                file.read_exact(&mut section)?;
                if names_go(&section) == Some(true) {
                    return Ok(true);
                }
                0
            }
            MODULE if at >= module_end => {
                module_end = file.stream_position()? + size;
                HEADER_BYTES
            }
            COMPONENT if at >= module_end => HEADER_BYTES,
            _ => size,
        };
        file.seek_relative(skip as i64)?;
    }
    Ok(false)
}

fn names_go(section: &[u8]) -> Option<bool> {
    let mut reader = BinaryReader::new(section, 0);
    reader.read_string().ok().filter(|name| *name == "producers")?;
    let fields = ProducersSectionReader::new(reader).ok()?.into_iter().flatten();
    Some(fields.flat_map(|field| field.values.into_iter().flatten()).any(|value| value.name == "Go cmd/compile"))
}

fn read<const N: usize>(file: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    file.read_exact(&mut bytes).map(|()| bytes)
}

/// Reads a 32-bit LEB128 number.
fn read_size(file: &mut impl Read) -> io::Result<u64> {
    let mut size = 0;
    for shift in (0..32).step_by(7) {
        let [byte] = read(file)?;
        size |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            break;
        }
    }
    Ok(size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_producer_is_found_at_any_depth() {
        let body = |tool| format!(r#"(func) (table 1 funcref) (@producers (processed-by "{tool}" "1"))"#);
        let go = body("Go cmd/compile");
        let other = body("TinyGo");
        for (text, expected) in [
            (format!("(module {go})"), true),
            (format!("(module {other})"), false),
            (format!("(component (core module {other}) (component (core module {go})))"), true),
            (format!("(component (core module {other}) (component))"), false),
        ] {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, wat::parse_str(&text).unwrap()).unwrap();
            assert_eq!(is_go(file.path()).unwrap(), expected, "{text}");
        }
    }
}
