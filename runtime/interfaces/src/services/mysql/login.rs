//! Opens an authenticated connection to a MySQL server.

use dhow_host::{DialError, Dialer, Trust};
use mysql_common::auth::plugins::caching_sha2_password::scramble_sha256;
use mysql_common::auth::plugins::mysql_native_password::scramble_native;
use mysql_common::constants::CapabilityFlags as Flags;
use mysql_common::crypto::rsa::{GetRandom, Pkcs1OaepPadding, PublicKey};
use mysql_common::num_bigint::BigUint;
use mysql_common::packets::{AuthPlugin, AuthSwitchRequest, HandshakePacket, HandshakeResponse, SslRequest};
use rustls_pki_types::SubjectPublicKeyInfoDer;
use rustls_pki_types::pem::PemObject;

use super::address::Address;
use super::packets::{EOF, OK, Packets, parse, serialize};
use crate::services::sql::wire::Wire;
use crate::services::sql::{Error, Held, error_text};

/// `CLIENT_LOCAL_FILES` is absent, so the server rejects `LOAD DATA LOCAL`.
const CAPABILITIES: Flags = Flags::CLIENT_LONG_PASSWORD
    .union(Flags::CLIENT_PROTOCOL_41)
    .union(Flags::CLIENT_TRANSACTIONS)
    .union(Flags::CLIENT_SECURE_CONNECTION)
    .union(Flags::CLIENT_MULTI_RESULTS)
    .union(Flags::CLIENT_PS_MULTI_RESULTS)
    .union(Flags::CLIENT_PLUGIN_AUTH)
    .union(Flags::CLIENT_PLUGIN_AUTH_LENENC_CLIENT_DATA);
const UTF8MB4_GENERAL_CI: u8 = 45;
/// The server's packets in one login. A change of plugin followed by full authentication needs four.
const ROUNDS_MAX: usize = 8;

const MORE_DATA: u8 = 0x01;
const FAST_AUTHENTICATION_SUCCEEDED: u8 = 0x03;
const FULL_AUTHENTICATION_NEEDED: u8 = 0x04;
const REQUEST_KEY_SHA256: u8 = 0x01;
const REQUEST_KEY_CACHING_SHA2: u8 = 0x02;

pub(super) struct LoggedIn {
    pub(super) packets: Packets,
    pub(super) id: u32,
}

/// The server to connect to: that of the address, or one of its endpoints.
pub(super) struct Server<'a> {
    pub(super) host: &'a str,
    pub(super) port: u16,
}

/// Connects, and authenticates with the credentials of the address.
pub(super) async fn log_in(
    address: &Address,
    Server { host, port }: Server<'_>,
    dialer: &Dialer,
    memory: &Held,
) -> Result<LoggedIn, Error> {
    let (stream, route) = dialer.connect(host, port).await?;
    let packets = Packets {
        wire: Wire::new(Box::new(stream), memory),
        route,
        sequence: 0,
        bytes_max: address.packet_bytes_max as usize,
    };
    let (packets, id) = handshake(packets, address, dialer, memory).await.map_err(|error| {
        Error::Connection(format!("logging in to `{}:{}` failed: {error}", address.host, address.port))
    })?;
    Ok(LoggedIn { packets, id })
}

async fn handshake(
    mut packets: Packets,
    address: &Address,
    dialer: &Dialer,
    memory: &Held,
) -> Result<(Packets, u32), Error> {
    let greeting = packets.receive().await?;
    let greeting: HandshakePacket<'_> = parse(&greeting)?;
    if !greeting.capabilities().contains(Flags::CLIENT_PROTOCOL_41 | Flags::CLIENT_SECURE_CONNECTION) {
        return Err(Error::Connection("the server's protocol is too old".to_owned()));
    }
    let mut capabilities = CAPABILITIES & greeting.capabilities();
    capabilities.set(Flags::CLIENT_CONNECT_WITH_DB, address.database.is_some());
    capabilities.set(Flags::CLIENT_FOUND_ROWS, address.counts_found_rows);
    if address.uses_tls {
        if !address.trusts_node && matches!(dialer.trust, Trust::Node) {
            return Err(Error::Connection(
                "`built_in_roots=false` needs the server's CA in `SSL_CERT_FILE`".to_owned(),
            ));
        }
        if !greeting.capabilities().contains(Flags::CLIENT_SSL) {
            return Err(DialError::Tls(address.host.clone(), "the server does not offer TLS".to_owned()).into());
        }
        capabilities |= Flags::CLIENT_SSL;
        packets.send(&serialize(&SslRequest::new(capabilities, address.packet_bytes_max, UTF8MB4_GENERAL_CI))).await?;
        let stream = dialer.start_tls(&address.host, packets.wire.into_stream()).await?;
        packets.wire = Wire::new(Box::new(stream), memory);
    }
    // The server asks for another plugin if the user needs one.
    let plugin = match greeting.auth_plugin() {
        Some(AuthPlugin::CachingSha2Password) => AuthPlugin::CachingSha2Password,
        _ => AuthPlugin::MysqlNativePassword,
    };
    let nonce = nonce(&greeting.nonce())?;
    let response = HandshakeResponse::new(
        Some(first_response(&plugin, &nonce, address)?),
        // The version only selects the character set: this one and later ones have `utf8mb4`.
        (5, 5, 3),
        Some(&address.user[..]),
        address.database.as_deref(),
        Some(plugin),
        capabilities,
        None,
        address.packet_bytes_max,
    );
    packets.send(&serialize(&response)).await?;
    authenticate(&mut packets, nonce, address).await?;
    Ok((packets, greeting.connection_id()))
}

async fn authenticate(packets: &mut Packets, mut challenge: [u8; 20], address: &Address) -> Result<(), Error> {
    for _ in 0..ROUNDS_MAX {
        let packet = packets.receive().await?;
        let response = match packet[..] {
            [OK, ..] => {
                packets.wire.set_idle();
                return Ok(());
            }
            [EOF, ..] => {
                let request: AuthSwitchRequest<'_> = parse(&packet)?;
                challenge = nonce(request.plugin_data()).unwrap_or(challenge);
                first_response(&request.auth_plugin(), &challenge, address)?
            }
            [MORE_DATA, FAST_AUTHENTICATION_SUCCEEDED] => continue,
            [MORE_DATA, FULL_AUTHENTICATION_NEEDED] if address.uses_tls => terminated(&address.password),
            [MORE_DATA, FULL_AUTHENTICATION_NEEDED] => vec![REQUEST_KEY_CACHING_SHA2],
            [MORE_DATA, ref key @ ..] => encrypt(&address.password, &challenge, key)?,
            _ => break,
        };
        packets.send(&response).await?;
    }
    Err(Error::malformed())
}

fn nonce(bytes: &[u8]) -> Result<[u8; 20], Error> {
    bytes.first_chunk().copied().ok_or_else(Error::malformed)
}

fn first_response(plugin: &AuthPlugin<'_>, nonce: &[u8; 20], address: &Address) -> Result<Vec<u8>, Error> {
    let password = &address.password[..];
    Ok(match plugin {
        AuthPlugin::MysqlNativePassword => scramble_native(nonce, password).map(Vec::from).unwrap_or_default(),
        AuthPlugin::CachingSha2Password => scramble_sha256(nonce, password).map(Vec::from).unwrap_or_default(),
        AuthPlugin::Sha256Password if address.uses_tls || password.is_empty() => terminated(password),
        AuthPlugin::Sha256Password => vec![REQUEST_KEY_SHA256],
        AuthPlugin::MysqlClearPassword if address.allows_cleartext => terminated(password),
        AuthPlugin::MysqlClearPassword => {
            let reason = "the server asks for the password in clear text, which needs `enable_cleartext_plugin=true`";
            return Err(Error::Connection(reason.to_owned()));
        }
        other => {
            let name = error_text(other.as_bytes());
            return Err(Error::Connection(format!("the authentication plugin `{name}` is not supported")));
        }
    })
}

fn terminated(password: &[u8]) -> Vec<u8> {
    [password, &[0]].concat()
}

/// Encrypts the password with the server's RSA key, for full authentication without TLS.
fn encrypt(password: &[u8], nonce: &[u8; 20], pem: &[u8]) -> Result<Vec<u8>, Error> {
    /// The DER in front of the modulus, for keys of 2,048 to 4,096 bits.
    const HEADER_BYTES: usize = 33;
    const EXPONENT: [u8; 5] = [0x02, 0x03, 0x01, 0x00, 0x01];
    const PADDING_BYTES: usize = 42;
    // The parser of `mysql_common` panics on a malformed key, and a huge key would take minutes.
    let der = SubjectPublicKeyInfoDer::from_pem_slice(pem).map_err(|_| Error::malformed())?;
    let modulus = der.get(HEADER_BYTES..).and_then(|rest| rest.strip_suffix(&EXPONENT));
    let Some(modulus) = modulus.filter(|modulus| (256..=512).contains(&modulus.len()) && modulus[0] >= 0x80) else {
        return Err(Error::Connection("the server's RSA key is not supported; use TLS".to_owned()));
    };
    let masked: Vec<u8> = terminated(password).iter().zip(nonce.iter().cycle()).map(|(a, b)| a ^ b).collect();
    if masked.len() + PADDING_BYTES > modulus.len() {
        return Err(Error::Connection("the password is too long for the server's RSA key; use TLS".to_owned()));
    }
    let key = PublicKey::new(BigUint::from_bytes_be(modulus), BigUint::from(65_537u32));
    key.encrypt_block(masked, Pkcs1OaepPadding::new(GetRandom)).map_err(|error| Error::Connection(error.to_string()))
}
