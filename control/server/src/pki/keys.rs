//! Reads and writes the cluster's CA and this member's keys in the data directory.

use crate::error::ServerError;
use crate::pki::authority::CaRecord;
use dhow_files::Access;
use dhow_pki::{Ca, Identity, PkiError};
use std::path::{Path, PathBuf};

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
    let (cert, key) = (dir.join(CA_CERT), dir.join(CA_KEY));
    if !(cert.exists() && key.exists()) {
        return Ok(None);
    }
    Ok(Some(Ca::load(&read(&cert)?, &read(&key)?)?))
}

/// What a member has, if it has all of it.
pub(crate) fn load(data_dir: &Path, witness: bool) -> Result<Option<StoredKeys>, ServerError> {
    let dir = data_dir.join(DIR);
    let key = dir.join(SERVER_KEY);
    if key.exists() {
        dhow_pki::csr_for(&read(&key)?, "")?;
    }
    if !witness {
        return load_ca(data_dir)?.map(|ca| with_record(&dir, ca, None)).transpose();
    }
    let [ca, cert, admin_cert, admin_key] = [CA_CERT, SERVER_CERT, ADMIN_CERT, ADMIN_KEY].map(|name| dir.join(name));
    if ![&ca, &cert, &key].iter().all(|path| path.exists()) {
        return Ok(None);
    }
    let read_pair = |cert: &PathBuf, key: &PathBuf| -> Result<Identity, ServerError> {
        let identity = Identity { cert_pem: read(cert)?, key_pem: read(key)? };
        dhow_pki::certificate_info_pem(&identity.cert_pem)?;
        Ok(identity)
    };
    let identity = read_pair(&cert, &key)?;
    let has_admin = admin_cert.exists() && admin_key.exists();
    let admin = has_admin.then(|| read_pair(&admin_cert, &admin_key)).transpose()?;
    with_record(&dir, Ca::without_key(&read(&ca)?)?, Some(IssuedCertificates { identity, admin })).map(Some)
}

fn with_record(dir: &Path, ca: Ca, given: Option<IssuedCertificates>) -> Result<StoredKeys, ServerError> {
    let path = dir.join(CA_RECORD);
    let record = if path.exists() {
        serde_json::from_str(&read(&path)?).map_err(|error| PkiError::Malformed(format!("`{CA_RECORD}`: {error}")))?
    } else {
        CaRecord::of(&ca)
    };
    record.open(&ca)?;
    Ok(StoredKeys { ca, record, given })
}

pub(crate) fn save_ca_record(data_dir: &Path, record: &CaRecord) -> Result<(), ServerError> {
    write(&data_dir.join(DIR).join(CA_RECORD), &serde_json::json!(record).to_string(), Access::Private)
}

/// Keeps what a new member must have. Until all of it is there, the data directory is no member's.
pub(crate) fn save(data_dir: &Path, key_pem: &str, kept: &StoredKeys) -> Result<(), ServerError> {
    let dir = data_dir.join(DIR);
    create_dir(&dir)?;
    if let Some(given) = &kept.given {
        save_issued(data_dir, given)?;
    }
    let record = serde_json::json!(kept.record).to_string();
    let mut files =
        vec![(SERVER_KEY, key_pem.as_bytes(), Access::Private), (CA_RECORD, record.as_bytes(), Access::Private)];
    files.extend(kept.ca.key_pem().map(|key_pem| (CA_KEY, key_pem.as_bytes(), Access::Private)));
    files.push((CA_CERT, kept.ca.cert_pem().as_bytes(), Access::Public));
    dhow_files::write_all(&dir, &files).map_err(|source| ServerError::Io { path: dir, source })
}

/// Keeps what a witness was given, now or instead of an older one. The keys stay, so whatever is interrupted fits.
pub(crate) fn save_issued(data_dir: &Path, given: &IssuedCertificates) -> Result<(), ServerError> {
    let dir = data_dir.join(DIR);
    if let Some(admin) = &given.admin {
        write(&dir.join(ADMIN_KEY), &admin.key_pem, Access::Private)?;
        write(&dir.join(ADMIN_CERT), &admin.cert_pem, Access::Public)?;
    }
    write(&dir.join(SERVER_CERT), &given.identity.cert_pem, Access::Public)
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
    let path = dir.join(SERVER_KEY);
    if path.exists() {
        return read(&path);
    }
    let key = dhow_pki::new_key()?;
    write(&path, &key, Access::Private)?;
    Ok(key)
}

/// The same for a new cluster, which [keeps](keep) it with its other keys.
pub(crate) fn founding_key(data_dir: &Path) -> Result<String, ServerError> {
    let path = data_dir.join(DIR).join(SERVER_KEY);
    if path.exists() { read(&path) } else { Ok(dhow_pki::new_key()?) }
}

pub(crate) fn create_dir(dir: &Path) -> Result<(), ServerError> {
    std::fs::create_dir_all(dir).map_err(|source| ServerError::Io { path: dir.to_owned(), source })
}

fn read(path: &PathBuf) -> Result<String, ServerError> {
    std::fs::read_to_string(path).map_err(|source| ServerError::Io { path: path.clone(), source })
}

/// Writes all or nothing, and lastingly: the CA cannot be had again.
pub(crate) fn write(path: &Path, text: &str, access: Access) -> Result<(), ServerError> {
    dhow_files::write(path, text.as_bytes(), access).map_err(|source| ServerError::Io { path: path.to_owned(), source })
}
