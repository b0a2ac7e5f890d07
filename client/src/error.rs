//! Request errors, split by how a caller can react to them.

use crate::target::Server;
use dhow_pki::PkiError;
use rustls::CertificateError;
use serde_json::Value as Tree;

/// A Kubernetes `Status` that refused a request.
#[derive(Clone, Debug, PartialEq)]
pub struct Status {
    /// The HTTP status code.
    pub code: u16,
    /// The machine-readable reason, such as `NotFound`; empty when the answer was no `Status` object.
    pub reason: String,
    /// The human-readable message.
    pub message: String,
    /// The whole `Status` object, if it was one.
    pub tree: Option<Tree>,
}

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The server's address or our identity cannot be used.
    #[error("the server address `{0}` is not of the form https://host:port")]
    Address(String),
    /// TLS settings could not be made.
    #[error("the client's certificates")]
    Pki(#[from] PkiError),
    /// A credential plugin or a token file gave no credential. The text names it.
    #[error("{0}")]
    Credential(String),
    /// The server cannot be reached.
    #[error("connecting to `{server}`")]
    Connect {
        /// The server.
        server: String,
        /// What went wrong.
        source: std::io::Error,
    },
    /// The connection broke, or the peer does not speak HTTP/2.
    #[error("sending a request to `{server}`")]
    Http {
        /// The server.
        server: String,
        /// What went wrong.
        source: hyper::Error,
    },
    /// The request could not be put together (a path with forbidden characters).
    #[error("the request path is malformed")]
    Request(#[from] http::Error),
    /// The answer is too large or broke off.
    #[error("reading the response from `{server}`: {what}")]
    Body {
        /// The server.
        server: String,
        /// What went wrong.
        what: String,
    },
    /// The answer is longer than the caller takes.
    #[error("the response exceeds {bytes_max} bytes")]
    TooLong {
        /// The most that it takes.
        bytes_max: usize,
    },
    /// The connection broke under a request that changes something.
    #[error("the change may or may not have been applied")]
    Unanswered(#[source] Box<ClientError>),
    /// The answer is not JSON, or not of the form that was asked for.
    #[error("invalid response from `{server}`")]
    Json {
        /// The server.
        server: String,
        /// What the parser said.
        source: serde_json::Error,
    },
    /// The server belongs to a cluster that a restored one has replaced.
    #[error("`{server}` belongs to the cluster from before a restore: stop it and delete its data directory")]
    Superseded {
        /// The server.
        server: String,
    },
    /// The server refused.
    #[error("{}", .0.message)]
    Api(Box<Status>),
    /// The pod takes no connection on a forwarded port.
    #[error("{0}")]
    Forward(String),
}

impl ClientError {
    /// The status code and reason, if the server answered at all.
    pub fn status(&self) -> Option<&Status> {
        match self {
            Self::Api(status) => Some(status),
            _ => None,
        }
    }

    /// The whole `Status` object, if the server answered with one.
    pub fn status_object(&self) -> Option<&Tree> {
        self.status()?.tree.as_ref()
    }

    /// Whether the server answered with this code.
    pub fn is(&self, code: u16) -> bool {
        self.status().is_some_and(|status| status.code == code)
    }
}

/// Why the server's certificate was not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertificateProblem {
    /// It was issued by another CA than the client's configuration names: it is another cluster.
    OtherAuthority,
    /// It does not name the address that was called.
    OtherName,
    /// It is not valid at this time, by this machine's clock.
    Expired,
}

impl ClientError {
    /// What is wrong with the server's certificate, if that is why no connection was made.
    pub fn certificate_problem(&self) -> Option<CertificateProblem> {
        let Self::Connect { source, .. } = self else { return None };
        match source.get_ref()?.downcast_ref()? {
            rustls::Error::InvalidCertificate(error) => match error {
                CertificateError::BadSignature | CertificateError::UnknownIssuer => {
                    Some(CertificateProblem::OtherAuthority)
                }
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                    Some(CertificateProblem::OtherName)
                }
                CertificateError::Expired
                | CertificateError::ExpiredContext { .. }
                | CertificateError::NotValidYet
                | CertificateError::NotValidYetContext { .. } => Some(CertificateProblem::Expired),
                _ => None,
            },
            _ => None,
        }
    }
}

pub(crate) fn http_error(server: &Server, source: hyper::Error) -> ClientError {
    ClientError::Http { server: server.url.clone(), source }
}

/// What a server's refusal says.
pub fn refusal(code: u16, body: &[u8]) -> ClientError {
    let tree: Option<Tree> = serde_json::from_slice(body).ok().filter(|tree: &Tree| tree["kind"] == "Status");
    let text = |field: &str| tree.as_ref().and_then(|tree| tree[field].as_str()).unwrap_or_default().to_owned();
    let message = match &tree {
        Some(_) => text("message"),
        None => format!("the server returned {code}: {}", String::from_utf8_lossy(&body[..body.len().min(500)])),
    };
    ClientError::Api(Box::new(Status { code, reason: text("reason"), message, tree }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_keeps_reason_and_message() {
        let err = refusal(404, br#"{"kind":"Status","reason":"NotFound","message":"pods \"x\" not found"}"#);
        assert!(err.is(404));
        assert_eq!(err.to_string(), "pods \"x\" not found");
        assert_eq!(refusal(502, b"bad gateway").to_string(), "the server returned 502: bad gateway");
    }

    #[test]
    fn a_certificate_of_another_cluster_is_known_as_such() {
        let connect = |error: rustls::Error| ClientError::Connect {
            server: "https://a:1".to_owned(),
            source: std::io::Error::new(std::io::ErrorKind::InvalidData, error),
        };
        for (error, expected) in [
            (CertificateError::BadSignature, Some(CertificateProblem::OtherAuthority)),
            (CertificateError::UnknownIssuer, Some(CertificateProblem::OtherAuthority)),
            (CertificateError::NotValidForName, Some(CertificateProblem::OtherName)),
            (CertificateError::Expired, Some(CertificateProblem::Expired)),
            (CertificateError::Revoked, None),
        ] {
            assert_eq!(connect(rustls::Error::InvalidCertificate(error)).certificate_problem(), expected);
        }
        assert_eq!(connect(rustls::Error::HandshakeNotComplete).certificate_problem(), None);
    }
}
