//! The address of a PostgreSQL database: a URL, or `key=value` pairs as in libpq.

use std::sync::Arc;

use rustls_pki_types::CertificateDer;
use tokio_postgres::Config;
use tokio_postgres::config::{Host, SslMode, SslNegotiation};

use super::describe;
use crate::services::sql::Error;

const DEFAULT_PORT: u16 = 5432;
/// The hosts of one address. Each can cost a login, and adds its text to the error.
const SERVERS_MAX: usize = 32;

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Address {
    pub(super) config: Arc<Config>,
    /// At least one.
    pub(super) servers: Arc<[Server]>,
    /// CAs that the guest trusts in addition to the container's.
    pub(super) roots: Option<Arc<[CertificateDer<'static>]>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Server {
    /// The name in its certificate.
    pub(super) name: String,
    /// The host to connect to: the `hostaddr` if there is one, otherwise the name.
    pub(super) host: String,
    pub(super) port: u16,
}

impl Address {
    pub(super) fn parse(text: &str) -> Result<Self, Error> {
        let invalid = |reason: &str| Error::Connection(format!("invalid PostgreSQL address: {reason}"));
        // The parser does not know these two modes. `require` already verifies the certificate and its name.
        let stricter = || text.replace("=verify-full", "=require").replace("=verify-ca", "=require").parse();
        let config: Config = text.parse().or_else(|_| stricter()).map_err(|error| invalid(&describe(&error)))?;
        // The default would be the name of the node's user.
        if config.get_user().is_none() {
            return Err(invalid("it has no `user`"));
        }
        if config.get_ssl_negotiation() == SslNegotiation::Direct && config.get_ssl_mode() != SslMode::Require {
            return Err(invalid("`sslnegotiation=direct` needs `sslmode=require`"));
        }
        let servers: Arc<[Server]> = servers(&config).map_err(invalid)?.into();
        if servers.len() > SERVERS_MAX {
            return Err(invalid(&format!("it has more than {SERVERS_MAX} hosts")));
        }
        Ok(Self { config: Arc::new(config), servers, roots: None })
    }
}

fn servers(config: &Config) -> Result<Vec<Server>, &'static str> {
    let hosts = config.get_hosts();
    let ips = config.get_hostaddrs();
    let ports = config.get_ports();
    let count = hosts.len().max(ips.len());
    if count == 0 {
        return Err("it has no `host`");
    }
    if ![0, count].contains(&hosts.len()) || ![0, count].contains(&ips.len()) || ![0, 1, count].contains(&ports.len()) {
        return Err("`host`, `hostaddr` and `port` have different numbers of entries");
    }
    let server = |index: usize| {
        let ip = ips.get(index).map(ToString::to_string);
        let name = match hosts.get(index) {
            Some(Host::Tcp(name)) => name.clone(),
            Some(_) => return Err("Unix sockets are not available; use a host name"),
            None => ip.clone().unwrap_or_default(),
        };
        let port = ports.get(index).or(ports.first()).copied().unwrap_or(DEFAULT_PORT);
        Ok(Server { host: ip.unwrap_or_else(|| name.clone()), name, port })
    };
    (0..count).map(server).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_lists_every_server_and_no_file() {
        let many = format!("user=u host={}a", "a,".repeat(SERVERS_MAX));
        for (text, expected) in [
            ("postgres://u:p@db/shop", "db=db:5432"),
            ("postgresql://u@a:1,[::1]:2/shop?sslmode=verify-full", "a=a:1 ::1=::1:2"),
            ("user=u host=a,b hostaddr=10.0.0.1,10.0.0.2 port=7", "a=10.0.0.1:7 b=10.0.0.2:7"),
            ("user=u hostaddr=10.0.0.1", "10.0.0.1=10.0.0.1:5432"),
            ("user=u host=a,b hostaddr=10.0.0.1", "different numbers"),
            ("user=u host=a,/run/postgresql", "Unix sockets"),
            ("postgres://u@%2Frun%2Fpostgresql/shop", "Unix sockets"),
            ("user=u host=a sslrootcert=/ca.crt", "unknown option `sslrootcert`"),
            ("user=u host=a passfile=/pgpass", "unknown option `passfile`"),
            ("user=u host=a sslnegotiation=direct", "needs `sslmode=require`"),
            (many.as_str(), "more than 32 hosts"),
            ("user=u", "no `host`"),
            ("host=a", "no `user`"),
        ] {
            match Address::parse(text) {
                Ok(address) => {
                    let servers = address.servers.iter().map(|s| format!("{}={}:{}", s.name, s.host, s.port));
                    assert_eq!(servers.collect::<Vec<_>>().join(" "), expected, "{text}");
                }
                Err(error) => assert!(error.to_string().contains(expected), "{text}: {error}"),
            }
        }
    }
}
