//! Reads and writes the cluster's CA and this member's keys in the data directory.
//!
//! Each file has a [mirror](dhow_files::mirrored), except a witness's administrator certificate, which may be deleted.
//! The files of the CA are derived from the store.

use crate::error::ServerError;
use crate::pki::authority::CaRecord;
use dhow_files::{Access, mirrored};
use dhow_pki::{Ca, Identity, PkiError};
use std::io;
use std::path::Path;
use tracing::warn;

/// Where a data directory keeps the CA and this member's key.
const DIR: &str = "pki";
const CA_CERT: &str = "ca.crt";
const CA_KEY: &str = "ca.key";
/// A copy of the CA's record. A control node needs it to reach the others, before it has their state.
const CA_RECORD: &str = "ca.json";
const SERVER_KEY: &str = "server.key";
const SERVER_CERT: &str = "server.crt";
const ADMIN_KEY: &str = "admin.key";
const ADMIN_CERT: &str = "admin.crt";

/// What a data directory has of the cluster's keys.
pub(crate) struct StoredKeys {
    /// The founding CA.
    pub(crate) ca: Ca,
    pub(crate) record: CaRecord,
    /// What a witness was given, which holds no key to make it with.
    pub(crate) given: Option<IssuedCertificates>,
}

/// Certificates that were made elsewhere.
#[derive(Clone)]
pub(crate) struct IssuedCertificates {
    pub(crate) identity: Identity,
    /// The administrator's, for the kubeconfig; `None` if somebody has taken it away.
    pub(crate) admin: Option<Identity>,
}

/// The CA of the cluster, if the data directory has it.
pub(crate) fn load_ca(data_dir: &Path) -> Result<Option<Ca>, ServerError> {
    let dir = data_dir.join(DIR);
    let cert = read(&dir, CA_CERT)?;
    let key = read(&dir, CA_KEY)?;
    let mismatch = |error| PkiError::Malformed(format!("`{CA_CERT}` or `{CA_KEY}`: {error}")).into();
    cert.zip(key).map(|(cert, key)| Ca::load(&cert, &key).map_err(mismatch)).transpose()
}

/// What a member has, if it has all of it.
pub(crate) fn load(data_dir: &Path, witness: bool) -> Result<Option<StoredKeys>, ServerError> {
    let dir = data_dir.join(DIR);
    if !witness {
        return load_ca(data_dir)?.map(|ca| with_record(&dir, ca, None)).transpose();
    }
    let (Some(ca), Some(cert_pem), Some(key_pem)) =
        (read(&dir, CA_CERT)?, read(&dir, SERVER_CERT)?, read(&dir, SERVER_KEY)?)
    else {
        return Ok(None);
    };
    let [admin_cert, admin_key] = [ADMIN_CERT, ADMIN_KEY].map(|name| {
        let text = std::fs::read_to_string(dir.join(name)).ok()?;
        let is_usable = check_of(name)(text.as_bytes());
        if !is_usable {
            warn!(path = %dir.join(name).display(), "a file is damaged, so this witness has no kubeconfig");
        }
        is_usable.then_some(text)
    });
    let admin = admin_cert.zip(admin_key).map(|(cert_pem, key_pem)| Identity { cert_pem, key_pem });
    let given = IssuedCertificates { identity: Identity { cert_pem, key_pem }, admin };
    with_record(&dir, Ca::without_key(&ca)?, Some(given)).map(Some)
}

/// Returns the CA that the store has, and rewrites the files that differ from it. The record in a file is kept if it is
/// ahead, as it is after joining.
pub(crate) fn rebuild(
    data_dir: &Path,
    ca: Ca,
    stored: Option<CaRecord>,
    kept: Option<CaRecord>,
) -> Result<StoredKeys, ServerError> {
    let dir = data_dir.join(DIR);
    let stored = stored.unwrap_or_else(|| CaRecord::of(&ca));
    let is_behind = kept.as_ref().is_some_and(|kept| kept.generation < stored.generation);
    let record = kept.filter(|kept| kept.generation > stored.generation).unwrap_or(stored);
    let json = serde_json::json!(record).to_string();
    for (name, text) in [(CA_CERT, ca.cert_pem()), (CA_KEY, ca.key_pem().unwrap_or_default()), (CA_RECORD, &json)] {
        let found = std::fs::read(dir.join(name));
        if found.as_deref().is_ok_and(|found| found == text.as_bytes()) {
            continue;
        }
        // Early releases wrote no record.
        if name != CA_RECORD || (found.is_ok() && !is_behind) {
            warn!(path = %dir.join(name).display(), "rebuilding a missing or damaged file from the store");
        }
        write_mirrored(&dir.join(name), text)?;
    }
    Ok(StoredKeys { ca, record, given: None })
}

fn with_record(dir: &Path, ca: Ca, given: Option<IssuedCertificates>) -> Result<StoredKeys, ServerError> {
    let stored = read(dir, CA_RECORD)?.and_then(|text| serde_json::from_str(&text).ok());
    let record = stored.unwrap_or_else(|| CaRecord::of(&ca));
    record.open(&ca)?;
    Ok(StoredKeys { ca, record, given })
}

pub(crate) fn save_ca_record(data_dir: &Path, record: &CaRecord) -> Result<(), ServerError> {
    write_mirrored(&data_dir.join(DIR).join(CA_RECORD), &serde_json::json!(record).to_string())
}

/// Keeps what a new member must have. Until all of it is there, the data directory is no member's.
pub(crate) fn save(data_dir: &Path, key_pem: &str, kept: &StoredKeys) -> Result<(), ServerError> {
    let dir = data_dir.join(DIR);
    create_dir(&dir)?;
    if let Some(given) = &kept.given {
        save_issued(data_dir, given)?;
    }
    let record = serde_json::json!(kept.record).to_string();
    let mut files = vec![(SERVER_KEY, key_pem), (CA_RECORD, &record)];
    files.extend(kept.ca.key_pem().map(|key_pem| (CA_KEY, key_pem)));
    files.push((CA_CERT, kept.ca.cert_pem()));
    let files: Vec<_> =
        files.into_iter().map(|(name, text)| (name, text.as_bytes(), access_of(Path::new(name)))).collect();
    mirrored::write_all(&dir, &files).map_err(|source| ServerError::Io { path: dir, source })
}

/// Keeps what a witness was given, now or instead of an older one. The keys stay, so whatever is interrupted fits.
pub(crate) fn save_issued(data_dir: &Path, given: &IssuedCertificates) -> Result<(), ServerError> {
    let dir = data_dir.join(DIR);
    if let Some(admin) = &given.admin {
        write(&dir.join(ADMIN_KEY), &admin.key_pem, Access::Private)?;
        write(&dir.join(ADMIN_CERT), &admin.cert_pem, Access::Public)?;
    }
    write_mirrored(&dir.join(SERVER_CERT), &given.identity.cert_pem)
}

/// Deletes a witness's administrator certificate and its key.
pub(crate) fn remove_admin(data_dir: &Path) -> Result<(), ServerError> {
    let paths = [ADMIN_KEY, ADMIN_CERT].map(|name| data_dir.join(DIR).join(name));
    let mut present = paths.into_iter().filter(|path| path.exists());
    present.try_for_each(|path| std::fs::remove_file(&path).map_err(|source| ServerError::Io { path, source }))
}

/// This member's private key, made at first. It outlives its certificates: what a peer of QUIC recognises a node by
/// that has come back follows from it.
pub(crate) fn server_key(data_dir: &Path) -> Result<String, ServerError> {
    let dir = data_dir.join(DIR);
    create_dir(&dir)?;
    if let Ok(Some(key)) = read(&dir, SERVER_KEY) {
        return Ok(key);
    }
    let key = founding_key(data_dir)?;
    write_mirrored(&dir.join(SERVER_KEY), &key)?;
    Ok(key)
}

/// The same for a new cluster, which [keeps](keep) it with its other keys.
pub(crate) fn founding_key(data_dir: &Path) -> Result<String, ServerError> {
    match read(&data_dir.join(DIR), SERVER_KEY) {
        Ok(None) | Err(ServerError::Pki(_)) => Ok(dhow_pki::new_key()?),
        key => key.map(Option::unwrap_or_default),
    }
}

pub(crate) fn create_dir(dir: &Path) -> Result<(), ServerError> {
    std::fs::create_dir_all(dir).map_err(|source| ServerError::Io { path: dir.to_owned(), source })
}

/// Reads a file of `pki`, if it or its mirror exists.
fn read(dir: &Path, name: &str) -> Result<Option<String>, ServerError> {
    let text = read_mirrored(&dir.join(name), check_of(name))?;
    match text.as_ref().is_none_or(|text| check_of(name)(text.as_bytes())) {
        true => Ok(text),
        false => Err(PkiError::Malformed(format!("`{name}` is damaged")).into()),
    }
}

fn check_of(name: &str) -> fn(&[u8]) -> bool {
    match name.rsplit('.').next() {
        Some("crt") => |bytes| str::from_utf8(bytes).is_ok_and(|pem| dhow_pki::certificate_info_pem(pem).is_ok()),
        Some("key") => |bytes| str::from_utf8(bytes).is_ok_and(|pem| dhow_pki::KeyId::of_private_key(pem).is_ok()),
        _ => |bytes| serde_json::from_slice::<CaRecord>(bytes).is_ok(),
    }
}

fn access_of(path: &Path) -> Access {
    if path.extension().is_some_and(|extension| extension == "crt") { Access::Public } else { Access::Private }
}

/// Reads a file or its mirror. If neither is valid, returns the damaged text, so that the caller can say what is wrong.
pub(crate) fn read_mirrored(path: &Path, is_valid: fn(&[u8]) -> bool) -> Result<Option<String>, ServerError> {
    let bytes = mirrored::read(path, access_of(path), is_valid)
        .or_else(|error| if error.kind() == io::ErrorKind::InvalidData { std::fs::read(path) } else { Err(error) });
    match bytes {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(ServerError::Io { path: path.to_owned(), source }),
    }
}

pub(crate) fn write_mirrored(path: &Path, text: &str) -> Result<(), ServerError> {
    mirrored::write(path, text.as_bytes(), access_of(path))
        .map_err(|source| ServerError::Io { path: path.to_owned(), source })
}

/// Writes all or nothing, and lastingly: the CA cannot be had again.
pub(crate) fn write(path: &Path, text: &str, access: Access) -> Result<(), ServerError> {
    dhow_files::write_verified(path, text.as_bytes(), access)
        .map_err(|source| ServerError::Io { path: path.to_owned(), source })
}
