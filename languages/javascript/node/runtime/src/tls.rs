//! TLS without I/O: `lib/tls/socket.ts` moves the bytes.
//!
//! As in Node.js, the handshake proves only that the peer has the key of its certificate. The socket then judges that
//! certificate, before it passes on any data.

#![allow(deprecated, reason = "the provider with post-quantum key exchange needs a large C library")]

mod secrets;
mod verify;

use crate::owned::{Bytes, throw};
use rquickjs::class::Trace;
use rquickjs::{Class, Ctx, JsLifetime, Object, Result};
use rustls::client::Resumption;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{PrivateKeyDer, ServerName};
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ALL_VERSIONS, ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection};
use secrets::Secrets;
use std::io::{Read as _, Write as _};
use std::net::Ipv4Addr;
use std::sync::Arc;
use verify::Possession;

#[rquickjs::module]
pub mod native {
    use crate::owned::Bytes;

    pub use super::Identity;
    pub use super::Session;

    #[rquickjs::function]
    pub fn chain_fault(leaf: Bytes, intermediates: Vec<Bytes>, roots: Vec<Bytes>, purpose: String) -> Option<String> {
        super::verify::chain(&leaf.0, &intermediates, &roots, &purpose).err().map(|error| format!("{error:?}"))
    }

    #[rquickjs::function]
    pub fn has_signed(issuer: Bytes, algorithm: Bytes, message: Bytes, signature: Bytes) -> bool {
        let algorithms = super::verify::algorithms().all.iter().filter(|it| *it.signature_alg_id() == *algorithm.0);
        super::verify::has_signed(&issuer.0, algorithms, &message.0, &signature.0)
    }
}

/// A certificate chain with its private key.
#[derive(Trace, JsLifetime)]
#[rquickjs::class]
pub struct Identity {
    #[qjs(skip_trace)]
    resolver: Arc<SingleCertAndKey>,
}

#[rquickjs::methods]
impl Identity {
    #[qjs(constructor)]
    pub fn new(ctx: Ctx<'_>, chain: Vec<Bytes>, key: Bytes) -> Result<Self> {
        let key = PrivateKeyDer::try_from(key.0).map_err(|error| throw(&ctx, error))?;
        let key = ring::sign::any_supported_type(&key).map_err(|error| throw(&ctx, error))?;
        if chain.first().and_then(|leaf| verify::public_key(&leaf.0)).as_deref() != key.public_key().as_deref() {
            return Err(throw(&ctx, "key values mismatch"));
        }
        let chain = chain.into_iter().map(|it| it.0.into()).collect();
        Ok(Self { resolver: Arc::new(CertifiedKey::new(chain, key).into()) })
    }
}

#[derive(Trace, JsLifetime)]
#[rquickjs::class]
pub struct Session {
    #[qjs(skip_trace)]
    connection: Connection,
    #[qjs(skip_trace)]
    secrets: Arc<Secrets>,
}

#[rquickjs::methods(rename_all = "camelCase")]
impl Session {
    #[qjs(constructor)]
    pub fn new(ctx: Ctx<'_>, settings: Object<'_>) -> Result<Self> {
        let secrets = Arc::new(Secrets::default());
        let open = if settings.get("isServer")? { accept } else { connect };
        let mut connection = open(&ctx, &settings, secrets.clone())?;
        // The socket encrypts one bounded piece at a time.
        connection.set_buffer_limit(None);
        Ok(Self { connection, secrets })
    }

    /// Takes bytes from the peer. The text before a fault is valid.
    pub fn receive<'js>(&mut self, ctx: Ctx<'js>, bytes: Bytes) -> Result<Object<'js>> {
        let mut rest = &bytes.0[..];
        let mut text = Vec::new();
        let mut has_ended = false;
        let mut fault = None;
        while !rest.is_empty() && !has_ended && fault.is_none() {
            fault = match self.connection.read_tls(&mut rest) {
                Ok(_) => self.connection.process_new_packets().err().map(|error| error.to_string()),
                Err(error) => Some(error.to_string()),
            };
            // It fails with `WouldBlock` until the peer has closed its side.
            has_ended = self.connection.reader().read_to_end(&mut text).is_ok();
        }
        let result = Object::new(ctx)?;
        result.set("text", Bytes(text))?;
        result.set("hasEnded", has_ended)?;
        result.set("fault", fault)?;
        result.set("secrets", self.secrets.take())?;
        Ok(result)
    }

    pub fn send(&mut self, text: Bytes) -> Result<()> {
        Ok(self.connection.writer().write_all(&text.0)?)
    }

    pub fn end(&mut self) {
        self.connection.send_close_notify();
    }

    /// Takes the bytes that are waiting to go to the peer.
    pub fn output(&mut self) -> Result<Option<Bytes>> {
        let mut bytes = Vec::new();
        while self.connection.wants_write() {
            self.connection.write_tls(&mut bytes)?;
        }
        Ok((!bytes.is_empty()).then_some(Bytes(bytes)))
    }

    /// Returns the result of the handshake, once that is complete.
    pub fn agreement<'js>(&self, ctx: Ctx<'js>) -> Result<Option<Object<'js>>> {
        let connection = &self.connection;
        if connection.is_handshaking() {
            return Ok(None);
        }
        let chain = connection.peer_certificates().unwrap_or_default();
        let result = Object::new(ctx)?;
        result.set("chain", chain.iter().map(|it| Bytes(it.to_vec())).collect::<Vec<_>>())?;
        result.set("suite", connection.negotiated_cipher_suite().map(|it| u16::from(it.suite())))?;
        result.set("protocol", connection.alpn_protocol().map(|it| String::from_utf8_lossy(it).into_owned()))?;
        if let Connection::Server(server) = connection {
            result.set("servername", server.server_name())?;
        }
        Ok(Some(result))
    }
}

fn connect(ctx: &Ctx<'_>, settings: &Object<'_>, secrets: Arc<Secrets>) -> Result<Connection> {
    let builder = ClientConfig::builder_with_provider(provider(settings)?)
        .with_protocol_versions(ALL_VERSIONS)
        .map_err(|error| throw(ctx, error))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Possession { is_mandatory: true }));
    let mut config = match identity(settings)? {
        Some(identity) => builder.with_client_cert_resolver(identity),
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = protocols(settings)?;
    config.key_log = secrets;
    config.resumption = Resumption::disabled();
    let name = match settings.get::<_, Option<String>>("servername")? {
        Some(name) => ServerName::try_from(name).map_err(|error| throw(ctx, error))?,
        // An address is not sent to the server.
        None => Ipv4Addr::UNSPECIFIED.into(),
    };
    ClientConnection::new(Arc::new(config), name).map(Connection::Client).map_err(|error| throw(ctx, error))
}

fn accept(ctx: &Ctx<'_>, settings: &Object<'_>, secrets: Arc<Secrets>) -> Result<Connection> {
    let builder = ServerConfig::builder_with_provider(provider(settings)?)
        .with_protocol_versions(ALL_VERSIONS)
        .map_err(|error| throw(ctx, error))?;
    let builder = if settings.get("requestCert")? {
        builder.with_client_cert_verifier(Arc::new(Possession { is_mandatory: settings.get("rejectUnauthorized")? }))
    } else {
        builder.with_no_client_auth()
    };
    let identity = identity(settings)?.ok_or_else(|| throw(ctx, "a TLS server needs the options `key` and `cert`"))?;
    let mut config = builder.with_cert_resolver(identity);
    config.alpn_protocols = protocols(settings)?;
    config.key_log = secrets;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.ignore_client_order = settings.get("honorCipherOrder")?;
    ServerConnection::new(Arc::new(config)).map(Connection::Server).map_err(|error| throw(ctx, error))
}

/// A version of the protocol is offered only if it has a suite.
fn provider(settings: &Object<'_>) -> Result<Arc<CryptoProvider>> {
    let suite = |id: u16| ring::ALL_CIPHER_SUITES.iter().copied().find(|it| u16::from(it.suite()) == id);
    let group = |id: u16| ring::ALL_KX_GROUPS.iter().copied().find(|it| u16::from(it.name()) == id);
    Ok(Arc::new(CryptoProvider {
        cipher_suites: settings.get::<_, Vec<u16>>("suites")?.into_iter().filter_map(suite).collect(),
        kx_groups: settings.get::<_, Vec<u16>>("groups")?.into_iter().filter_map(group).collect(),
        ..ring::default_provider()
    }))
}

fn identity(settings: &Object<'_>) -> Result<Option<Arc<SingleCertAndKey>>> {
    Ok(settings.get::<_, Option<Class<Identity>>>("identity")?.map(|it| it.borrow().resolver.clone()))
}

fn protocols(settings: &Object<'_>) -> Result<Vec<Vec<u8>>> {
    Ok(settings.get::<_, Vec<Bytes>>("protocols")?.into_iter().map(|it| it.0).collect())
}
