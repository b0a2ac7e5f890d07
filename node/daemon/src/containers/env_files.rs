//! Reads the environment files that earlier containers of a Pod wrote.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::Arc;

use dhow_agent::env::{EnvFile, EnvFileContent, Objects, References};

use crate::accounting::set_up_memory::Reserved;
use crate::objects::ObjectReader;
use crate::volumes::VolumeDir;
use crate::volumes::container_files::WritableFile;
use crate::volumes::mounter::Mounter;
use crate::volumes::set_up::PodVolumes;

/// The largest file, as Kubernetes has it. The container of a larger one waits: half a file would set half of its variables.
const FILE_BYTES_MAX: u64 = 64 * 1024;
/// What all files of a container may hold together: as much as one ConfigMap. A Pod can name thousands of them, also one file by
/// many paths, and the agent holds them at a time. The container waits likewise.
const BYTES_MAX: usize = 1024 * 1024;

/// The objects and files that an environment comes from, as far as they exist.
pub(crate) async fn fetch(
    reader: &ObjectReader,
    mounter: &Mounter,
    namespace: &str,
    references: References,
    volumes: &Arc<PodVolumes>,
) -> Result<(Objects, Reserved), String> {
    let (mut objects, reserved) = reader.fetch(namespace, &references, &mounter.memory).await?;
    // Most containers want no file, and should not wait for a turn at the disk.
    if !references.files.is_empty() {
        let volumes = volumes.clone();
        objects.files = mounter.on_disk(namespace, move || read_all(&volumes.places, references.files)).await?;
    }
    Ok((objects, reserved))
}

fn read_all(
    places: &BTreeMap<String, VolumeDir>,
    wanted: BTreeSet<EnvFile>,
) -> Result<BTreeMap<EnvFile, EnvFileContent>, String> {
    let mut found = BTreeMap::new();
    let mut bytes = 0;
    for file in wanted {
        let place = places.get(&file.volume).ok_or_else(|| format!("the pod has no volume for {file}"))?;
        match text_of(place, &file) {
            Ok(text) => {
                bytes += text.len();
                if bytes > BYTES_MAX {
                    return Err(format!("couldn't read {file}: the env files exceed 1 MiB in total"));
                }
                found.insert(file, EnvFileContent::parse(&text));
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
                return Err(format!("couldn't read {file}: the path escapes the volume"));
            }
            Err(error) => return Err(format!("couldn't read {file}: {error}")),
        }
    }
    Ok(found)
}

fn text_of(place: &VolumeDir, file: &EnvFile) -> io::Result<String> {
    let found = WritableFile { root: place.clone(), rest: PathBuf::from(&file.path) }.open()?;
    let mut bytes = Vec::new();
    File::open(found.path())?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("it exceeds {} KiB", FILE_BYTES_MAX / 1024)));
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn files_are_read_whole_and_only_in_their_volume() {
        let dir = tempfile::tempdir().unwrap();
        let volume = dir.path().join("v");
        std::fs::create_dir_all(volume.join("sub")).unwrap();
        let full = format!("A='{}'", "x".repeat((64 << 10) - 4));
        std::fs::write(dir.path().join("secret"), "A='outside'").unwrap();
        std::fs::write(volume.join("sub/file"), "A='inside'").unwrap();
        std::fs::write(volume.join("full"), &full).unwrap();
        std::fs::write(volume.join("large"), format!("{full}\n")).unwrap();
        for (target, link) in [("sub/file", "in"), ("../secret", "out"), ("..", "up"), ("/etc", "absolute")] {
            symlink(target, volume.join(link)).unwrap();
        }
        let places = BTreeMap::from([
            ("v".to_owned(), VolumeDir::from(volume)),
            ("new".to_owned(), VolumeDir::from(PathBuf::from("/nowhere"))),
        ]);
        let file = |volume: &str, path: &str| EnvFile { volume: volume.to_owned(), path: path.to_owned() };
        let read = |volume: &str, path: &str| {
            read_all(&places, BTreeSet::from([file(volume, path)])).map(|found| found.into_values().next())
        };
        for path in ["sub/file", "in"] {
            assert_eq!(read("v", path), Ok(Some(EnvFileContent::parse("A='inside'"))), "{path}");
        }
        assert!(read("v", "full") == Ok(Some(EnvFileContent::parse(&full))));
        for (volume, path) in [("v", "none"), ("v", "sub/none"), ("new", "file")] {
            assert_eq!(read(volume, path), Ok(None), "{volume}/{path}");
        }
        for (path, why) in [
            ("out", "the path escapes"),
            ("up/secret", "the path escapes"),
            ("absolute/passwd", "the path escapes"),
            ("sub", ""),
            ("large", "it exceeds 64 KiB"),
        ] {
            let error = read("v", path).unwrap_err();
            assert!(error.starts_with(&format!("couldn't read env file \"{path}\" in volume \"v\": {why}")), "{error}");
        }
        // One file by many paths.
        let many = |count| (0..count).map(|steps| file("v", &format!("{}full", "./".repeat(steps)))).collect();
        assert_eq!(read_all(&places, many(16)).map(|found| found.len()), Ok(16));
        assert!(read_all(&places, many(17)).unwrap_err().ends_with("the env files exceed 1 MiB in total"));
    }
}
