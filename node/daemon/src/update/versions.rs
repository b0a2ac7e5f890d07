//! The directory `updates`: the starter's record or the installer's journal, the changes to the keys, and a directory for
//! each stored version. All calls block.

use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use dhow_files::{Access, mirrored};
use dhow_fleet::Version;
use dhow_fleet::update::installer::{JOURNAL_FORMAT, Journal};
use dhow_fleet::update::keys::{KEYS_FORMAT, Keys};
use dhow_fleet::update::{RECORD_FORMAT, Record};
use dhow_image::release::Variant;
use serde::de::DeserializeOwned;

#[derive(Clone)]
pub(crate) struct Versions {
    pub(super) root: PathBuf,
    /// The name of the file in a version's directory.
    file: &'static str,
}

impl Versions {
    pub(crate) fn new(data_dir: &Path) -> Self {
        Self { root: data_dir.join("updates"), file: "dhow" }
    }

    pub(crate) fn of(data_dir: &Path, variant: &Variant) -> Self {
        let versions = Self::new(data_dir);
        if variant.firmware().is_some() { Self { file: "firmware", ..versions } } else { versions }
    }

    pub(super) fn create(&self) -> io::Result<()> {
        std::fs::create_dir_all(&self.root)?;
        std::fs::set_permissions(&self.root, std::fs::Permissions::from_mode(0o700))
    }

    pub(super) fn directory(&self, version: &Version) -> PathBuf {
        self.root.join(version.as_str())
    }

    pub(super) fn binary(&self, version: &Version) -> PathBuf {
        self.directory(version).join(self.file)
    }

    /// Returns the stored record. Without a readable one, the installed binary runs.
    pub(super) fn load(&self) -> Record {
        self.read("record", has_format::<Record, RECORD_FORMAT>).unwrap_or_default()
    }

    pub(super) fn save(&self, record: &Record) -> io::Result<()> {
        self.write("record", &super::to_json(record))
    }

    pub(super) fn load_journal(&self) -> Option<Journal> {
        self.read("journal", has_format::<Journal, JOURNAL_FORMAT>)
    }

    pub(super) fn save_journal(&self, journal: &Journal) -> io::Result<()> {
        self.write("journal", &super::to_json(journal))
    }

    fn read<T: DeserializeOwned>(&self, name: &str, is_valid: fn(&[u8]) -> bool) -> Option<T> {
        let read = mirrored::read(&self.root.join(name), Access::Private, is_valid);
        if let Err(err) = &read
            && err.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(%err, "cannot read `updates/{name}`; running the installed version");
        }
        serde_json::from_slice(&read.ok()?).ok()
    }

    fn write(&self, name: &str, json: &str) -> io::Result<()> {
        self.create()?;
        dhow_files::remove_unfinished(&self.root)?;
        mirrored::write(&self.root.join(name), json.as_bytes(), Access::Private)
    }

    /// Returns `None` if they are damaged. A retired key must not return for that.
    pub(super) fn load_keys(&self) -> Option<Keys> {
        fn decode(bytes: &[u8]) -> Option<Keys> {
            serde_json::from_slice::<Keys>(bytes).ok().filter(|keys| keys.format == KEYS_FORMAT)
        }
        match mirrored::read(&self.root.join("keys"), Access::Private, |bytes| decode(bytes).is_some()) {
            Err(err) if err.kind() == io::ErrorKind::NotFound => Some(Keys::default()),
            Err(err) => {
                tracing::error!(%err, "cannot read `updates/keys`, so no release is trusted; delete it and its copy");
                None
            }
            Ok(bytes) => decode(&bytes),
        }
    }

    pub(super) fn save_keys(&self, keys: &Keys) -> io::Result<()> {
        mirrored::write(&self.root.join("keys"), super::to_json(keys).as_bytes(), Access::Private)
    }

    pub(super) fn is_intact(&self, version: &Version, sha256: &str) -> bool {
        dhow_files::sha256(&self.binary(version)).is_ok_and(|found| found == sha256)
    }

    /// Records that the binary came from a signed release.
    pub(super) fn mark_verified(&self, version: &Version, sha256: &str) -> io::Result<()> {
        dhow_files::write(&self.directory(version).join("sha256"), sha256.as_bytes(), Access::Private)
    }

    /// Returns the checksum of a binary that is unchanged since [`Self::mark_verified`].
    pub(super) fn verified(&self, version: &Version) -> Option<String> {
        let sha256 = std::fs::read_to_string(self.directory(version).join("sha256")).ok()?;
        self.is_intact(version, &sha256).then_some(sha256)
    }

    pub(super) fn remove(&self, version: &Version) {
        if let Err(err) = dhow_files::remove_dir_all(&self.directory(version))
            && err.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(%err, %version, "cannot remove a stored version");
        }
    }

    pub(super) fn keep_only(&self, keep: &[Version]) {
        let entries = std::fs::read_dir(&self.root).into_iter().flatten().flatten();
        let stored = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<Version>().ok());
        stored.filter(|version| !keep.contains(version)).for_each(|version| self.remove(&version));
    }
}

fn has_format<T: DeserializeOwned, const NUMBER: u32>(bytes: &[u8]) -> bool {
    let has_number = serde_json::from_slice::<dhow_api::Tree>(bytes).is_ok_and(|tree| tree["format"] == NUMBER);
    has_number && serde_json::from_slice::<T>(bytes).is_ok()
}
