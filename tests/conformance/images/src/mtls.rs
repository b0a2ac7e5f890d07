//! A server and a client that authenticate each other with the certificates of their Pods.

use std::error::Error;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection, StreamOwned};

use crate::flags::Flags;
use crate::time::log;
use crate::{Outcome, files, stop};

type Fallible<T> = Result<T, Box<dyn Error>>;

/// Answers each client with the SPIFFE ID in its verified certificate.
pub fn server(flags: Flags) -> Outcome {
    let listener = TcpListener::bind(flags.text("listen").unwrap_or_default()).map_err(|error| error.to_string())?;
    for stream in listener.incoming().flatten() {
        if let Err(error) = answer(&flags, stream) {
            log(&format!("Error while answering: {error}"));
        }
    }
    Ok(())
}

/// Calls the server until the Pod stops, and logs each answer.
pub fn client(flags: Flags) -> Outcome {
    loop {
        log(&fetch(&flags).unwrap_or_else(|error| format!("Error while calling the server: {error}")));
        stop::sleep(Duration::from_secs(2));
    }
}

fn answer(flags: &Flags, stream: TcpStream) -> Fallible<()> {
    let provider = Arc::new(rustls_rustcrypto::provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(roots(flags, "spiffe-trust-bundle")?, provider.clone());
    let (chain, key) = credentials(flags, "server-creds")?;
    let config = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let config = config.with_client_cert_verifier(verifier.build()?).with_single_cert(chain, key)?;
    let mut tls = StreamOwned::new(ServerConnection::new(Arc::new(config))?, stream);
    let _request_bytes = tls.read(&mut [0; 1024])?;
    let leaf = tls.conn.peer_certificates().and_then(<[_]>::first).ok_or("the client has no certificate")?;
    // In DER, the length of a short name precedes it.
    let at = leaf.windows(9).position(|it| it == b"spiffe://").ok_or("the certificate has no SPIFFE ID")?;
    let id = String::from_utf8_lossy(leaf.get(at..at + usize::from(leaf[at - 1])).unwrap_or_default()).into_owned();
    write!(tls, "HTTP/1.0 200 OK\r\n\r\nClient Identity: {id}")?;
    tls.conn.send_close_notify();
    Ok(tls.flush()?)
}

fn fetch(flags: &Flags) -> Fallible<String> {
    let url = flags.text("fetch-url").and_then(|url| url.strip_prefix("https://")?.split_once('/'));
    let (host, path) = url.ok_or("--fetch-url must be https://HOST/PATH")?;
    let (chain, key) = credentials(flags, "client-cred-bundle")?;
    let config = ClientConfig::builder_with_provider(Arc::new(rustls_rustcrypto::provider()));
    let config = config.with_safe_default_protocol_versions()?;
    let config =
        config.with_root_certificates(roots(flags, "server-trust-bundle")?).with_client_auth_cert(chain, key)?;
    let session = ClientConnection::new(Arc::new(config), ServerName::try_from(host.to_owned())?)?;
    let mut tls = StreamOwned::new(session, TcpStream::connect((host, 443))?);
    tls.write_all(format!("GET /{path} HTTP/1.0\r\n\r\n").as_bytes())?;
    let mut response = String::new();
    tls.read_to_string(&mut response)?;
    Ok(format!("Got response body: {}", response.split_once("\r\n\r\n").ok_or("the response has no body")?.1))
}

fn roots(flags: &Flags, flag: &str) -> Fallible<Arc<RootCertStore>> {
    let mut roots = RootCertStore::empty();
    for authority in CertificateDer::pem_slice_iter(&files::read(flags.text(flag).unwrap_or_default())?) {
        roots.add(authority?)?;
    }
    Ok(Arc::new(roots))
}

fn credentials(flags: &Flags, flag: &str) -> Fallible<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)> {
    let bundle = files::read(flags.text(flag).unwrap_or_default())?;
    Ok((CertificateDer::pem_slice_iter(&bundle).collect::<Result<_, _>>()?, PrivateKeyDer::from_pem_slice(&bundle)?))
}
