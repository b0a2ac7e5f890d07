//! The address of a Redis server: `redis[s]://[user][:password@]host[:port][/database][?options][#insecure]`.

use dhow_host::{DialError, Dialer, Route, handshake};
use dhow_pki::{Trust, foreign_client_config};

use super::connection::Failure;
use crate::services::broker::{Endpoint, Scheme, Wire};

const SCHEMES: &[Scheme] = &[
    Scheme { name: "redis", default_port: 6379, is_tls: false },
    Scheme { name: "rediss", default_port: 6379, is_tls: true },
    Scheme { name: "valkey", default_port: 6379, is_tls: false },
    Scheme { name: "valkeys", default_port: 6379, is_tls: true },
];
/// Spin ignores the options of other clients. One with such a word in its name protects or selects data, and is refused.
const GUARDING: [&str; 9] = ["ssl", "tls", "cert", "verify", "auth", "user", "pass", "db", "database"];

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Address {
    pub(super) endpoint: Endpoint,
    pub(super) database: u32,
    pub(super) is_resp3: bool,
    /// Whether TLS accepts any certificate.
    is_insecure: bool,
}

impl Address {
    pub(crate) fn parse(text: &str) -> Result<Self, Failure> {
        parse(text).map_err(Failure::Address)
    }

    pub(super) async fn connect(&self, dialer: &Dialer) -> Result<(Wire, Route), DialError> {
        if !self.is_insecure {
            return self.endpoint.connect(dialer).await;
        }
        let Endpoint { host, port, .. } = &self.endpoint;
        let config = foreign_client_config(Trust::Anybody, None, &[]);
        let config = config.map_err(|error| DialError::Tls(host.clone(), error.to_string()))?;
        let (stream, route) = dialer.connect(host, *port).await?;
        Ok((Wire::new(Box::new(handshake(config, host, stream).await?)), route))
    }
}

fn parse(text: &str) -> Result<Address, String> {
    let (endpoint, url) = Endpoint::parse(text, SCHEMES)?;
    let is_insecure = match url.fragment().filter(|_| endpoint.is_tls) {
        None => false,
        Some("insecure") => true,
        Some(_) => return Err("the address's fragment may only be `#insecure`".to_owned()),
    };
    let database: u32 = match url.path().trim_matches('/') {
        "" => 0,
        number => number.parse().map_err(|_| "the address's path must be a database number")?,
    };
    let mut is_resp3 = false;
    for (name, value) in url.query_pairs() {
        match (name.to_lowercase().as_str(), value.to_lowercase().as_str()) {
            ("protocol", "2" | "resp2") => is_resp3 = false,
            ("protocol", "3" | "resp3") => is_resp3 = true,
            ("protocol", _) => return Err("the option `protocol` must be `resp2` or `resp3`".to_owned()),
            // These ask for no more than the rest of the address provides.
            ("ssl" | "tls", flag) if endpoint.is_tls || flag == "false" => {}
            ("ssl_cert_reqs" | "ssl_check_hostname" | "skip_verify", _) if endpoint.is_tls && !is_insecure => {}
            ("db" | "database", number) if number.parse() == Ok(database) => {}
            (name, _) if GUARDING.iter().any(|word| name.contains(word)) => {
                return Err(format!(
                    "the option `{name}` is not supported; use `rediss://USER:PASSWORD@HOST/DATABASE` and `SSL_CERT_FILE`"
                ));
            }
            _ => {}
        }
    }
    Ok(Address { endpoint, database, is_resp3, is_insecure })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_ignored_only_if_they_guard_nothing() {
        // The database, whether it uses RESP3, and whether it is insecure.
        for (text, expected) in [
            ("rediss://cache/3?protocol=resp3", Some((3, true, false))),
            ("valkey://cache/2?family=6&protocol=3&db=2#insecure", Some((2, true, false))),
            ("valkeys://cache#insecure", Some((0, false, true))),
            ("rediss://cache?ssl=True&ssl_cert_reqs=required", Some((0, false, false))),
            ("rediss://cache?ssl_cert_reqs=required#insecure", None),
            ("rediss://cache?ssl_ca_certs=/ca.crt", None),
            ("rediss://cache#other", None),
            ("redis://cache?TLS=true", None),
            ("redis://cache?password=a", None),
            ("redis://cache?db=1", None),
            ("redis://cache?protocol=4", None),
            ("redis://cache/x", None),
            ("unix:///run/redis.sock", None),
        ] {
            assert_eq!(parse(text).ok().map(|it| (it.database, it.is_resp3, it.is_insecure)), expected, "{text}");
        }
    }
}
