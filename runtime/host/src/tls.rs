//! TLS settings for outgoing HTTPS, with the trusted certificate authorities.
//!
//! A container trusts its node's CAs or, if its environment sets `SSL_CERT_FILE`, the CAs in that file of the
//! container. Either bundle is reloaded when it changes, so rotation needs no restart.

mod client_certificate;

use std::fs::{self, File, Metadata};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::fs::{FileType, OFlags};
use rustix::io::Errno;
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;

use crate::files::Files;
pub(crate) use client_certificate::ClientCertificate;

/// The environment variable by which programs everywhere name a bundle of their own.
const VARIABLE: &str = "SSL_CERT_FILE";
/// The size of a container's PEM file. Debian's bundle has 220 KB; a larger one than this is refused.
const BUNDLE_BYTES_MAX: u64 = 4 << 20;

/// The name of HTTP/2 where client and server agree on what they speak.
pub(crate) const HTTP_2: &[u8] = b"h2";

/// The settings that were made of the node's bundle, for all containers.
static OF_NODE: Mutex<Option<Loaded>> = Mutex::new(None);

/// Whom a container trusts.
#[derive(Clone)]
pub enum Trust {
    Node,
    Own(Arc<OwnBundle>),
}

/// A bundle among the container's files.
pub struct OwnBundle {
    /// As the container names it.
    name: String,
    files: Files,
    loaded: Mutex<Option<Loaded>>,
}

/// Settings, and the file that they were made of.
struct Loaded {
    file: FileId,
    config: Arc<ClientConfig>,
}

/// Changes when a file is replaced or written to.
#[derive(Clone, Copy, PartialEq, Eq)]
struct FileId([i64; 5]);

impl FileId {
    fn of(file: &Metadata) -> Self {
        Self([file.dev() as i64, file.ino() as i64, file.size() as i64, file.mtime(), file.mtime_nsec()])
    }
}

impl Trust {
    /// Of a container with this environment and these directories.
    pub(crate) fn new(env: &[(String, String)], files: &Files) -> Self {
        let Some(name) = variable(env, VARIABLE) else { return Self::Node };
        Self::Own(Arc::new(OwnBundle { name: name.to_owned(), files: files.clone(), loaded: Mutex::new(None) }))
    }

    /// The settings for a new connection, or why there are none.
    pub async fn client_config(&self) -> Result<Arc<ClientConfig>, String> {
        let Self::Own(bundle) = self else {
            return dhow_tasks::spawn_blocking(of_node).await.unwrap_or_else(|error| Err(error.to_string()));
        };
        let own = bundle.clone();
        let loaded = bundle.files.read(&bundle.name, move |_, place| {
            let (file, id) = open_pem(&place)?;
            latest(&own.loaded, id, || read_pem(file))
        });
        loaded.await.map_err(|error| format!("reading `{}` ({VARIABLE}): {error}", bundle.name))
    }
}

fn of_node() -> Result<Arc<ClientConfig>, String> {
    let (path, meta) = dhow_http::system_bundle().ok_or("the node has no CA bundle (install `ca-certificates`)")?;
    latest(&OF_NODE, FileId::of(&meta), || fs::read(path))
        .map_err(|error| format!("reading `{}`: {error}", path.display()))
}

/// The value of a variable, unless it is empty.
fn variable<'a>(env: &'a [(String, String)], name: &str) -> Option<&'a str> {
    env.iter().rev().find(|(known, _)| known == name).map(|(_, value)| &**value).filter(|value| !value.is_empty())
}

fn open_pem(place: &dhow_tree::Place) -> io::Result<(File, FileId)> {
    // Opening a pipe could take for ever.
    if place.kind().ok_or(Errno::NOENT)? != FileType::RegularFile {
        return Err(io::Error::other("it is not a file"));
    }
    let file = place.reopen(OFlags::RDONLY)?;
    let meta = file.metadata()?;
    if meta.len() > BUNDLE_BYTES_MAX {
        return Err(io::Error::other(format!("it is larger than {BUNDLE_BYTES_MAX} bytes")));
    }
    Ok((file, FileId::of(&meta)))
}

fn read_pem(file: File) -> io::Result<Vec<u8>> {
    let mut pem = Vec::new();
    file.take(BUNDLE_BYTES_MAX).read_to_end(&mut pem)?;
    Ok(pem)
}

/// Describes an error of a TLS connection, with the remedy if `rustls` gives only a code.
pub fn explain_tls(error: &(impl std::fmt::Display + ?Sized)) -> String {
    // The library that defines the first code is no dependency of ours, and drivers wrap the others in their own types.
    let text = error.to_string();
    if text.contains("UnsupportedCertVersion") {
        "the server's certificate is X.509 version 1; reissue it as version 3, with a `subjectAltName`".to_owned()
    } else if text.ends_with("alert: CertificateRequired") {
        let [certificate, key] = client_certificate::VARIABLES;
        format!("the server requires a client certificate; set `{certificate}` and `{key}`")
    } else if text.ends_with("alert: UnknownCA") {
        "the server does not trust the CA of the client certificate".to_owned()
    } else {
        text
    }
}

/// The settings that were made of a file, or new ones if it is another one by now.
fn latest(
    kept: &Mutex<Option<Loaded>>,
    file: FileId,
    read: impl FnOnce() -> io::Result<Vec<u8>>,
) -> io::Result<Arc<ClientConfig>> {
    let mut kept = kept.lock();
    if let Some(loaded) = kept.as_ref().filter(|loaded| loaded.file == file) {
        return Ok(loaded.config.clone());
    }
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(&read()?).flatten());
    if roots.is_empty() {
        return Err(io::Error::other("it contains no certificate"));
    }
    let config = Arc::new(trusting(roots).map_err(io::Error::other)?);
    *kept = Some(Loaded { file, config: config.clone() });
    Ok(config)
}

#[expect(clippy::disallowed_methods, reason = "these are a guest's connections")]
pub fn trusting(roots: RootCertStore) -> Result<ClientConfig, rustls::Error> {
    let mut config = ClientConfig::builder_with_provider(dhow_pki::PROVIDER.clone())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = [HTTP_2, b"http/1.1"].map(<[u8]>::to_vec).into();
    Ok(config)
}

#[cfg(test)]
mod tests {
    use dhow_pki::Ca;
    use dhow_types::Time;

    use super::*;

    #[test]
    fn a_certificate_of_version_1_is_explained() {
        const PEM: &str = "-----BEGIN CERTIFICATE-----
MIIBHjCBxQIUHiAVQO2jHOwhb8ydD96PUxlK8RYwCgYIKoZIzj0EAwIwETEPMA0G
A1UEAwwGYnJva2VyMCAXDTI2MTIzMTIwNTAxNVoYDzIxMjYxMjA3MjA1MDE1WjAR
MQ8wDQYDVQQDDAZicm9rZXIwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAARZ9U8v
fzXB1LZtk08cUPooGoMBF0ih7TGSi0EckMQsHkQTTS4wb0faVnK+S81Hp6bkAYe9
fU+EFcbl+nqPxdRXMAoGCCqGSM49BAMCA0gAMEUCIEU5HCZWqrHBZPvOL2YCe3K2
hO8dw1mHBkSHf5QOwd80AiEA5yMEiBMhDURmlX/5iSWZ+TTzF/u03OjT+lZMaFRs
gVA=
-----END CERTIFICATE-----";
        let certificate = CertificateDer::from_pem_slice(PEM.as_bytes()).unwrap();
        let error = rustls::server::ParsedCertificate::try_from(&certificate).err().unwrap();
        assert!(explain_tls(&io::Error::other(error)).contains("X.509 version 1"));
    }

    #[test]
    fn alerts_about_the_client_certificate_are_explained() {
        for (alert, expected) in [
            (rustls::AlertDescription::CertificateRequired, "the server requires a client certificate"),
            (rustls::AlertDescription::UnknownCA, "does not trust the CA of the client certificate"),
        ] {
            let explained = explain_tls(&io::Error::other(rustls::Error::AlertReceived(alert)));
            assert!(explained.contains(expected), "{explained}");
        }
    }

    #[tokio::test]
    async fn a_container_trusts_whom_its_own_file_names_and_notices_a_new_one() {
        let dir = tempfile::tempdir().unwrap();
        let elsewhere = tempfile::tempdir().unwrap();
        let files = Files::mounting(&[(elsewhere.path(), "/"), (dir.path(), "/etc/ca")], Arc::default()).unwrap();
        let trust = |path: &str| Trust::new(&[(VARIABLE.to_owned(), path.to_owned())], &files);
        assert!(matches!(trust(""), Trust::Node) && matches!(Trust::new(&[], &files), Trust::Node));
        let own = trust("/etc/ca/ca.crt");
        let failure = async |trust: &Trust| trust.client_config().await.err().unwrap_or_default();
        assert!(failure(&own).await.starts_with("reading `/etc/ca/ca.crt` (SSL_CERT_FILE): "));
        let write = |text: &str| {
            fs::write(dir.path().join("new"), text).unwrap();
            fs::rename(dir.path().join("new"), dir.path().join("ca.crt")).unwrap();
        };
        write("nothing");
        assert!(failure(&own).await.ends_with("it contains no certificate"));
        let pem = || Ca::create("test", Time::from_secs(1)).unwrap().cert_pem().to_owned();
        write(&pem());
        let first = own.client_config().await.unwrap();
        assert!(Arc::ptr_eq(&first, &own.client_config().await.unwrap()), "it is read once");
        write(&pem());
        assert!(!Arc::ptr_eq(&first, &own.client_config().await.unwrap()));
        // No link leads out of what the container sees.
        std::os::unix::fs::symlink("/etc/passwd", dir.path().join("out")).unwrap();
        assert!(!failure(&trust("/etc/ca/out")).await.is_empty());
    }
}
