//! Obtains the identity of a new node. The node fetches the cluster's CA, verifies it against the hash in its join
//! token, and only then sends the token's secret with a certificate request. The private key never leaves the node.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use dhow_client::{Client, ClientError, jitter};
use dhow_files::{Access, mirrored};
use dhow_pki::token::{JoinToken, PresetToken};
use dhow_pki::{Identity, KeyId, PkiError, csr_for, new_key};
use dhow_types::Chain;
use http::Method;
use serde::Deserialize;
use serde_json::json;

const DIR: &str = "identity";
/// The key of an unfinished join, after a line with the format number, the node's name and the token's ID.
const PENDING_KEY: &str = "pending.key";
/// The name under which the node has asked to join, if its approval gave it another.
const REQUESTED_NAME: &str = "requested-name";
/// The pause between attempts to join doubles up to this.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// A blackholed request must not hold up the next one.
const ATTEMPT_MAX: Duration = Duration::from_secs(120);

const CHECK: &str = "check the server's address, the network and the clock";
const TOKEN_REJECTED: &str = "the token is unknown, expired or used: create another with `dhow token create --agent`, or for a disk image with `--pending`";

/// The credentials of a node that has joined a cluster.
#[derive(Clone)]
pub struct JoinedIdentity {
    /// The API server, `https://host:port`.
    pub server: String,
    /// The cluster's CA, in PEM.
    pub ca_pem: String,
    /// The node's key and certificate.
    pub identity: Identity,
}

/// An error that prevents a node from joining a cluster.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum JoinError {
    /// The token is malformed.
    #[error("invalid join token")]
    BadToken(#[from] dhow_pki::token::TokenError),
    /// The first start needs a token, and none was given.
    #[error("this node has not joined yet: it needs a token; run `dhow token create --agent` on the control node")]
    NoToken,
    /// The data directory belongs to a node with a different name.
    #[error("`{}` belongs to node `{kept}`, not to `{asked}`", data_dir.display())]
    OtherName {
        /// The data directory.
        data_dir: PathBuf,
        /// The name saved in the directory.
        kept: String,
        /// The requested name.
        asked: String,
    },
    /// The server's CA does not match the hash in the token.
    #[error("the CA of server `{server}` does not match the token")]
    WrongCluster {
        /// The server.
        server: String,
    },
    /// The server refused the token, the name or the request.
    #[error("the server refused to let `{name}` join: {message}")]
    Refused {
        /// The node's name.
        name: String,
        /// The server's explanation.
        message: String,
    },
    /// The token makes devices wait for `dhow node approve`, and this one may not join yet.
    #[error("this device is the request `{request}` in `dhow node list`: {why}")]
    Waiting {
        /// The name of its CertificateSigningRequest.
        request: String,
        /// The server's explanation.
        why: String,
    },
    /// The server cannot be reached.
    #[error("joining through `{server}` failed")]
    Client {
        /// The server.
        server: String,
        /// The underlying error.
        #[source]
        source: ClientError,
    },
    /// A certificate could not be created or parsed.
    #[error("cannot create or read a certificate")]
    Pki(#[from] PkiError),
    /// A file of the identity and its copy are both unusable.
    #[error(
        "`{}` and its copy are missing or damaged: run `dhow node remove` for this node, and start it with a token",
        path.display()
    )]
    Damaged {
        /// The file.
        path: PathBuf,
    },
    /// The identity could not be saved or read.
    #[error("cannot read or write the identity in `{}`", path.display())]
    Storage {
        /// The affected path.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
}

impl JoinError {
    /// Returns whether the same call can succeed later, once the network, the clock or the control plane is up, or
    /// the device is approved.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Waiting { .. })
            || matches!(self, Self::Client { source, .. } if !matches!(source, ClientError::Address(_)))
    }
}

#[derive(Deserialize)]
struct Answer {
    name: Option<String>,
    certificate: String,
    ca: String,
}

/// Returns the identity of node `name`, and joins the cluster at `server` if `data_dir` has none yet.
///
/// Joining needs a token, and saves the identity in `data_dir`. The private key never leaves the node. If the token is
/// from `dhow token create --pending`, the approval may give the node another name, which [`joined_name`] returns.
///
/// # Errors
///
/// Fails if the saved identity has another name or cannot be read or written. A first join also fails without a
/// valid token or a reachable server.
pub async fn join(server: &str, token: Option<&str>, name: &str, data_dir: &Path) -> Result<JoinedIdentity, JoinError> {
    let server = server.trim_end_matches('/');
    let saved = match load(data_dir) {
        Err(JoinError::Damaged { path }) if token.is_some() => {
            tracing::error!(path = %path.display(), "a file of this node's identity and its copy are lost; joining again");
            None
        }
        saved => saved?,
    };
    if let Some((kept, identity, ca_pem)) = saved {
        if kept != assigned_name(name, data_dir) {
            return Err(JoinError::OtherName { data_dir: data_dir.to_owned(), kept, asked: name.to_owned() });
        }
        return Ok(JoinedIdentity { server: server.to_owned(), ca_pem, identity });
    }
    let token = token.ok_or(JoinError::NoToken)?;
    let (assigned, identity, ca_pem) = ask(server, token, name, data_dir).await?;
    if assigned != name {
        let path = data_dir.join(DIR).join(REQUESTED_NAME);
        mirrored::write(&path, name.as_bytes(), Access::Private)
            .map_err(|source| JoinError::Storage { path, source })?;
    }
    keep(data_dir, &assigned, &identity, &ca_pem)?;
    Ok(JoinedIdentity { server: server.to_owned(), ca_pem, identity })
}

/// Repeats [`join()`] until it succeeds or fails for good. `token` is called for each attempt.
#[doc(hidden)]
pub async fn join_with_retry<E: From<JoinError>>(
    server: &str,
    token: impl Fn() -> Result<Option<String>, E>,
    name: &str,
    data_dir: &Path,
) -> Result<JoinedIdentity, E> {
    let mut pause = Duration::from_millis(250);
    let mut reported = String::new();
    loop {
        let token = token()?;
        let why = match tokio::time::timeout(ATTEMPT_MAX, join(server, token.as_deref(), name, data_dir)).await {
            Ok(Err(error @ JoinError::Waiting { .. })) => error.to_string(),
            Ok(Err(error)) if error.is_transient() => format!("{}; {CHECK}", Chain(&error)),
            Ok(result) => return Ok(result?),
            Err(_) => format!("the server did not respond; {CHECK}"),
        };
        if why != reported {
            tracing::warn!(why, "cannot join yet, retrying");
            reported = why;
        }
        tokio::time::sleep(jitter(pause)).await;
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

/// Returns the name under which the node with this data directory has joined, if it has.
pub fn joined_name(data_dir: &Path) -> Option<String> {
    let name = mirrored::read(&data_dir.join(DIR).join("name"), Access::Private, is_name).ok()?;
    Some(String::from_utf8_lossy(&name).trim().to_owned())
}

/// Returns the name that an approval has given the node which asked as `name`, or else `name`.
pub(crate) fn assigned_name(name: &str, data_dir: &Path) -> String {
    let requested = mirrored::read(&data_dir.join(DIR).join(REQUESTED_NAME), Access::Private, is_name);
    requested
        .ok()
        .filter(|it| it == name.as_bytes())
        .and_then(|_| joined_name(data_dir))
        .unwrap_or_else(|| name.to_owned())
}

fn is_name(bytes: &[u8]) -> bool {
    bytes.first().is_some_and(u8::is_ascii_alphanumeric)
}

/// The directory of the identity that a join left in a data directory, if it did.
pub(crate) fn kept(data_dir: &Path) -> Option<PathBuf> {
    let dir = data_dir.join(DIR);
    dir.join("name").exists().then_some(dir)
}

/// Name, key and certificate, and CA, as an earlier join left them.
fn load(data_dir: &Path) -> Result<Option<(String, Identity, String)>, JoinError> {
    let dir = data_dir.join(DIR);
    let read = |file: &str, is_valid: fn(&[u8]) -> bool| {
        let path = dir.join(file);
        let bytes = mirrored::read(&path, Access::Private, is_valid).map_err(|source| match source.kind() {
            io::ErrorKind::NotFound | io::ErrorKind::InvalidData => JoinError::Damaged { path },
            _ => JoinError::Storage { path, source },
        });
        bytes.map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
    };
    // The name is written last: without it, nothing was finished.
    let name = match read("name", is_name) {
        Err(JoinError::Damaged { path }) if !path.exists() => return Ok(None),
        name => name?,
    };
    let key_pem = read("node.key", |bytes| str::from_utf8(bytes).is_ok_and(|pem| KeyId::of_private_key(pem).is_ok()))?;
    let identity = Identity { cert_pem: read("node.crt", is_certificate)?, key_pem };
    Ok(Some((name.trim().to_owned(), identity, read("ca.crt", is_certificate)?)))
}

fn is_certificate(bytes: &[u8]) -> bool {
    str::from_utf8(bytes).is_ok_and(|pem| KeyId::of_certificate_pem(pem).is_ok())
}

/// Returns the node's name, its key and certificate, and the CA.
async fn ask(server: &str, token: &str, name: &str, data_dir: &Path) -> Result<(String, Identity, String), JoinError> {
    let lost = |source| JoinError::Client { server: server.to_owned(), source };
    let token: JoinToken = match token.parse::<PresetToken>() {
        Ok(preset) => dhow_client::pin_preset(server, &preset).await.map_err(lost)?,
        Err(_) => token.parse()?,
    };
    let ca = dhow_client::bootstrap_get(server, "/cacerts").await.map_err(lost)?;
    if !is_certificate(&ca) {
        let what = "it is not a CA certificate; a captive portal may be in the way".to_owned();
        return Err(lost(ClientError::Body { server: server.to_owned(), what }));
    }
    let wrong = || JoinError::WrongCluster { server: server.to_owned() };
    let bundle = String::from_utf8(ca.to_vec()).map_err(|_| wrong())?;
    let ca_pem = token.pinned(&bundle)?.ok_or_else(wrong)?;
    let key_pem = pending_key(data_dir, name, &token)?;
    let csr = csr_for(&key_pem, &format!("system:node:{name}"))?;
    let client = Client::new(dhow_client::Config {
        server: server.to_owned(),
        others: Vec::new(),
        ca_pem: Some(ca_pem),
        identity: None,
        token: Some(token.bearer()),
        namespace: "default".to_owned(),
    })
    .map_err(lost)?;
    let body = Bytes::from(json!({"name": name, "csr": csr, "acceptsName": true}).to_string());
    let answer = client.json(Method::POST, "/dhow/v1/join", Some(("application/json", body))).await;
    let answer = answer.map_err(|err| match err.status() {
        Some(status) if status.code == 401 => {
            JoinError::Refused { name: name.to_owned(), message: TOKEN_REJECTED.to_owned() }
        }
        Some(status) if status.code < 500 && status.code != 429 => {
            JoinError::Refused { name: name.to_owned(), message: status.message.clone() }
        }
        _ => lost(err),
    })?;
    if let Some((request, why)) = answer["request"].as_str().zip(answer["waiting"].as_str()) {
        return Err(JoinError::Waiting { request: request.to_owned(), why: why.to_owned() });
    }
    let malformed = |err: serde_json::Error| JoinError::Refused {
        name: name.to_owned(),
        message: format!("malformed response: {err}"),
    };
    let Answer { name: assigned, certificate, ca } = serde_json::from_value(answer).map_err(malformed)?;
    // What the server calls the CA must be what the token vouches for.
    if !token.accepts(&ca)? {
        return Err(wrong());
    }
    Ok((assigned.unwrap_or_else(|| name.to_owned()), Identity { cert_pem: certificate, key_pem }, ca))
}

/// Returns the same key for every attempt, also after a restart, because a spent token admits only the key that spent it.
///
/// Another name or token gets a new key, so that copies of a disk image do not share one.
fn pending_key(data_dir: &Path, name: &str, token: &JoinToken) -> Result<String, JoinError> {
    let dir = data_dir.join(DIR);
    let path = dir.join(PENDING_KEY);
    let head = format!("1 {name} {}\n", token.id);
    let saved = fs::read_to_string(&path).unwrap_or_default();
    if let Some(key) = saved.strip_prefix(&head).filter(|key| KeyId::of_private_key(key).is_ok()) {
        return Ok(key.to_owned());
    }
    let key = new_key()?;
    fs::create_dir_all(&dir)
        .and_then(|()| dhow_files::write(&path, format!("{head}{key}").as_bytes(), Access::Private))
        .map_err(|source| JoinError::Storage { path, source })?;
    Ok(key)
}

fn keep(data_dir: &Path, name: &str, identity: &Identity, ca_pem: &str) -> Result<(), JoinError> {
    let dir = data_dir.join(DIR);
    fs::create_dir_all(&dir).map_err(|source| JoinError::Storage { path: dir.clone(), source })?;
    for (file, text) in
        [("ca.crt", ca_pem), ("node.key", &identity.key_pem), ("node.crt", &identity.cert_pem), ("name", name)]
    {
        let path = dir.join(file);
        mirrored::write(&path, text.as_bytes(), Access::Private)
            .map_err(|source| JoinError::Storage { path, source })?;
    }
    let path = dir.join(PENDING_KEY);
    match fs::remove_file(&path) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => Err(JoinError::Storage { path, source }),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_identity_is_kept_and_read_back() {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().unwrap();
        let again = |name: &'static str| join("https://192.0.2.1:6443/", None, name, dir.path());
        assert!(matches!(again("n1").await, Err(JoinError::NoToken)));
        let [cert, ca] = ["n1", "ca"].map(|name| dhow_pki::Ca::create(name, dhow_tasks::now()).unwrap());
        let (cert, key, ca) = (cert.cert_pem(), cert.key_pem().unwrap(), ca.cert_pem());
        let identity = Identity { cert_pem: cert.into(), key_pem: key.into() };
        keep(dir.path(), "n1", &identity, ca).unwrap();
        let found = again("n1").await.unwrap();
        assert_eq!((found.server.as_str(), found.ca_pem.as_str()), ("https://192.0.2.1:6443", ca));
        assert_eq!((found.identity.cert_pem.as_str(), found.identity.key_pem.as_str()), (cert, key));
        assert!(matches!(again("n2").await, Err(JoinError::OtherName { .. })));
        let mode = fs::metadata(dir.path().join("identity/node.key")).unwrap().permissions().mode();
        assert_eq!(mode & 0o077, 0, "nobody else reads the key");
        for file in ["identity/node.crt", "identity/node.crt.copy"] {
            fs::write(dir.path().join(file), "").unwrap();
        }
        assert!(matches!(again("n1").await, Err(JoinError::Damaged { path }) if path.ends_with("node.crt")));
        assert_eq!(joined_name(dir.path()).as_deref(), Some("n1"));
    }
}
