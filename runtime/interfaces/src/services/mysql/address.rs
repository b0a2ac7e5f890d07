//! The address of a MySQL database: `mysql://USER:PASSWORD@HOST:PORT/DATABASE?OPTIONS`.

use percent_encoding::percent_decode_str;
use url::Url;

use crate::services::sql::Error;

const DEFAULT_PORT: u16 = 3306;
/// The range of `max_allowed_packet`, which ends at the largest packet that the protocol allows.
const PACKET_BYTES_MIN: u32 = 1024;
const PACKET_BYTES_MAX: u32 = 1 << 30;
/// Options that tune Spin's client and do not change any result. They are accepted and have no effect.
const TUNING_OPTIONS: [&str; 15] = [
    "abs_conn_ttl",
    "abs_conn_ttl_jitter",
    "compression",
    "conn_ttl",
    "inactive_connection_ttl",
    "pool_max",
    "pool_min",
    "prefer_socket",
    "reset_connection",
    "secure_auth",
    "stmt_cache_size",
    "tcp_keepalive",
    "tcp_nodelay",
    "ttl_check_interval",
    "wait_timeout",
];

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Address {
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) user: Vec<u8>,
    pub(super) password: Vec<u8>,
    pub(super) database: Option<Vec<u8>>,
    pub(super) uses_tls: bool,
    /// Whether the server may ask for the password itself, with `mysql_clear_password`.
    pub(super) allows_cleartext: bool,
    /// Whether the node's CAs may vouch for the server.
    pub(super) trusts_node: bool,
    /// Whether `ROW_COUNT()` includes rows that an update matched without changing them.
    pub(super) counts_found_rows: bool,
    pub(super) packet_bytes_max: u32,
}

impl Address {
    pub(super) fn parse(text: &str) -> Result<Self, Error> {
        parse(text).map_err(|reason| Error::Connection(format!("invalid MySQL address: {reason}")))
    }
}

fn parse(text: &str) -> Result<Address, String> {
    let url = Url::parse(text).map_err(|error| error.to_string())?;
    if url.scheme() != "mysql" {
        return Err("it must start with `mysql://`".to_owned());
    }
    let decode = |text: &str| percent_decode_str(text).collect::<Vec<u8>>();
    let database = url.path_segments().and_then(|mut segments| segments.next()).filter(|name| !name.is_empty());
    let mut address = Address {
        host: url.host_str().ok_or("it has no host")?.trim_matches(['[', ']']).to_owned(),
        port: url.port().unwrap_or(DEFAULT_PORT),
        user: decode(url.username()),
        password: decode(url.password().unwrap_or_default()),
        database: database.map(decode),
        uses_tls: false,
        allows_cleartext: false,
        trusts_node: true,
        counts_found_rows: false,
        packet_bytes_max: PACKET_BYTES_MAX,
    };
    if address.user.iter().chain(address.database.iter().flatten()).any(|byte| *byte == 0) {
        return Err("the user or the database contains a NUL byte".to_owned());
    }
    let mut wants_verification = false;
    let mut has_tls_option = false;
    for (key, value) in url.query_pairs() {
        let key = key.to_lowercase();
        has_tls_option |= matches!(key.as_str(), "ssl-mode" | "sslmode" | "require_ssl");
        match (key.as_str(), value.to_lowercase().as_str()) {
            ("ssl-mode" | "sslmode", mode) => address.uses_tls |= mode != "disabled",
            ("require_ssl", flag @ ("true" | "false")) => address.uses_tls |= flag == "true",
            ("enable_cleartext_plugin", flag @ ("true" | "false")) => address.allows_cleartext = flag == "true",
            // As in Spin, `false` does not turn the verification off.
            ("verify_ca" | "verify_identity", flag @ ("true" | "false")) => wants_verification |= flag == "true",
            ("built_in_roots", flag @ ("true" | "false")) => address.trusts_node = flag == "true",
            ("client_found_rows", flag @ ("true" | "false")) => address.counts_found_rows = flag == "true",
            ("max_allowed_packet", bytes) => {
                let bytes: u64 = bytes.parse().map_err(|_| "`max_allowed_packet` must be a number of bytes")?;
                address.packet_bytes_max = bytes.clamp(PACKET_BYTES_MIN.into(), PACKET_BYTES_MAX.into()) as u32;
            }
            ("socket", _) => return Err("Unix sockets are not available; use a host name".to_owned()),
            (key, _) if TUNING_OPTIONS.contains(&key) => {}
            _ => return Err(format!("the option `{key}`, or its value, is not supported")),
        }
    }
    address.uses_tls |= wants_verification && !has_tls_option;
    Ok(address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_names_a_server_and_no_file() {
        for (text, expected) in [
            ("mysql://u:p%40ss@db/shop", "u:p@ss@db:3306 plain"),
            ("mysql://u@[::1]:7?SSL-Mode=VERIFY_CA&pool_max=3", "u:@::1:7 TLS"),
            ("mysql://u@db?sslmode=DISABLED", "u:@db:3306 plain"),
            ("mysql://u@db?require_ssl=true&sslmode=disabled", "u:@db:3306 TLS"),
            ("mysql://u@db?socket=%2Frun%2Fmysqld.sock", "Unix sockets"),
            ("mysql://u@db?ssl-ca=/ca.crt", "`ssl-ca`"),
            ("mysql://u@db?verify_ca=false", "u:@db:3306 plain"),
            ("mysql://u@db?verify_identity=true", "u:@db:3306 TLS"),
            ("mysql://u@db?verify_ca=true&require_ssl=false", "u:@db:3306 plain"),
            ("mysql://u@db?verify_ca=maybe", "`verify_ca`"),
            ("mysql://u@db?max_allowed_packet=1M", "a number of bytes"),
            ("mysql://u%00x@db", "NUL"),
            ("mysql:///shop", "no host"),
            ("postgres://u@db", "must start with"),
        ] {
            match parse(text) {
                Ok(Address { host, port, user, password, uses_tls, .. }) => {
                    let [user, password] = [user, password].map(|bytes| String::from_utf8(bytes).unwrap());
                    let mode = if uses_tls { "TLS" } else { "plain" };
                    assert_eq!(format!("{user}:{password}@{host}:{port} {mode}"), expected);
                }
                Err(reason) => assert!(reason.contains(expected), "{text}: {reason}"),
            }
        }
    }
}
