//! The addresses of the API servers and the TLS settings for them; both may change while a client runs.

use crate::ClientError;
use crate::dial::KeepAlive;
use dhow_pki::{Identity, PkiError};
use http::Uri;
use http::uri::Authority;
use rustls::ClientConfig;
use std::sync::Arc;

/// One address of the API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Server {
    /// As it was given.
    pub(crate) url: String,
    pub(crate) authority: Authority,
    pub(crate) host: String,
    pub(crate) port: u16,
    /// The URL's path, below which a gateway serves the API.
    pub(crate) prefix: String,
}

impl Server {
    pub(crate) fn parse(url: &str) -> Result<Self, ClientError> {
        let bad = || ClientError::Address(url.to_owned());
        let uri: Uri = url.parse().map_err(|_| bad())?;
        let (Some("https"), Some(host)) = (uri.scheme_str(), uri.host()) else { return Err(bad()) };
        Ok(Self {
            url: url.to_owned(),
            authority: uri.authority().cloned().ok_or_else(bad)?,
            host: host.trim_start_matches('[').trim_end_matches(']').to_owned(),
            port: uri.port_u16().unwrap_or(443),
            prefix: uri.path().trim_end_matches('/').to_owned(),
        })
    }
}

/// Settings for TLS.
pub(crate) struct Tls {
    /// Shows the client's certificate, if it has one.
    pub(crate) own: Arc<ClientConfig>,
    /// Shows none. It has sessions of its own: one that goes on from another's is known by the other's certificate.
    pub(crate) of_bearers: Arc<ClientConfig>,
}

impl Tls {
    pub(crate) fn new(ca_pem: Option<&str>, identity: Option<&Identity>) -> Result<Self, PkiError> {
        let config = |identity| dhow_pki::client_config(ca_pem.unwrap_or_default(), identity, &["h2"]).map(Arc::new);
        Ok(Self { own: config(identity)?, of_bearers: config(None)? })
    }
}

/// The servers in the order in which they are tried, and how to be known to them.
pub(crate) struct Target {
    servers: Vec<Arc<Server>>,
    /// The one that is called.
    at: usize,
    tls: Tls,
    keep_alive: Option<KeepAlive>,
    /// Grows when an open connection is not to be used any more.
    version: u64,
}

/// What a connection is made for.
#[derive(Clone)]
pub(crate) struct TargetSnapshot {
    /// Whom to call: the first that answers.
    pub(crate) servers: Vec<Arc<Server>>,
    pub(crate) tls: Arc<ClientConfig>,
    pub(crate) keep_alive: Option<KeepAlive>,
    pub(crate) version: u64,
}

impl Target {
    pub(crate) fn new(servers: Vec<Server>, tls: Tls) -> Self {
        Self { servers: servers.into_iter().map(Arc::new).collect(), at: 0, tls, keep_alive: None, version: 0 }
    }

    /// Whom to call now, and who comes next if that one does not answer.
    pub(crate) fn choice(&self) -> TargetSnapshot {
        let after = &self.servers[self.at..];
        let before = &self.servers[..self.at];
        let servers = after.iter().chain(before).cloned().collect();
        TargetSnapshot { servers, tls: self.tls.own.clone(), keep_alive: self.keep_alive, version: self.version }
    }

    /// The same for a connection that shows no certificate.
    pub(crate) fn choice_for_bearers(&self) -> TargetSnapshot {
        TargetSnapshot { tls: self.tls.of_bearers.clone(), ..self.choice() }
    }

    /// The [`TargetSnapshot::version`] of now.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// This one answered.
    pub(crate) fn answered(&mut self, server: &Server) {
        if let Some(at) = self.servers.iter().position(|known| **known == *server) {
            self.at = at;
        }
    }

    /// This one is not able to serve: the next one is called from now on, if there is one. Returns whether that is a change.
    pub(crate) fn fail_over(&mut self, server: &Server) -> bool {
        let next = self.servers[(self.at + 1) % self.servers.len()].clone();
        *self.servers[self.at] == *server && self.switch_to(&next)
    }

    /// Calls this server from now on. Returns whether that is a change.
    pub(crate) fn switch_to(&mut self, server: &Server) -> bool {
        let Some(at) = self.servers.iter().position(|known| **known == *server).filter(|at| *at != self.at) else {
            return false;
        };
        self.at = at;
        self.version += 1;
        true
    }

    /// These are the servers now; the one that is called stays, if it is among them. An empty list changes nothing.
    /// Returns whether another server is called now.
    pub(crate) fn set_servers(&mut self, servers: Vec<Server>) -> bool {
        if servers.is_empty() {
            return false;
        }
        let now = self.servers[self.at].clone();
        self.servers = servers.into_iter().map(Arc::new).collect();
        let at = self.servers.iter().position(|server| *server == now);
        self.at = at.unwrap_or(0);
        self.version += u64::from(at.is_none());
        at.is_none()
    }

    /// Sets the keep-alive intervals of the next connection. Returns whether that is a change.
    pub(crate) fn set_keep_alive(&mut self, keep_alive: Option<KeepAlive>) -> bool {
        let is_new = std::mem::replace(&mut self.keep_alive, keep_alive) != keep_alive;
        self.version += u64::from(is_new);
        is_new
    }

    /// From now on it is known by these settings.
    pub(crate) fn set_tls(&mut self, tls: Tls) {
        self.tls = tls;
        self.version += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(name: &str) -> Server {
        Server::parse(&format!("https://{name}:6443")).unwrap()
    }

    fn target(names: &[&str]) -> Target {
        let ca = dhow_pki::Ca::create("test", dhow_types::Time::from_ms(0)).unwrap();
        let tls = Tls::new(Some(ca.cert_pem()), None).unwrap();
        Target::new(names.iter().map(|name| server(name)).collect(), tls)
    }

    fn order(target: &Target) -> Vec<String> {
        target.choice().servers.iter().map(|server| server.host.clone()).collect()
    }

    #[test]
    fn the_one_that_answered_is_called_first_and_the_others_after_it() {
        let mut target = target(&["a", "b", "c"]);
        assert_eq!(order(&target), ["a", "b", "c"]);
        target.answered(&server("b"));
        assert_eq!((order(&target), target.version), (vec!["b".into(), "c".into(), "a".into()], 0));
        target.fail_over(&server("a"));
        assert_eq!(target.version, 0, "an answer that came late");
        target.fail_over(&server("b"));
        assert_eq!((order(&target)[0].as_str(), target.version), ("c", 1));
    }

    #[test]
    fn servers_come_and_go_and_the_connection_stays_while_its_server_does() {
        let mut target = target(&["a", "b"]);
        target.answered(&server("b"));
        target.set_servers(vec![server("b"), server("c")]);
        assert_eq!((order(&target), target.version), (vec!["b".into(), "c".into()], 0));
        target.set_servers(Vec::new());
        assert_eq!(order(&target).len(), 2);
        target.set_servers(vec![server("c")]);
        assert_eq!((order(&target), target.version), (vec!["c".into()], 1));
        target.fail_over(&server("c"));
        assert_eq!(target.version, 1, "there is nobody else");
    }

    #[test]
    fn an_address_is_told_apart() {
        for (url, host, port) in [("https://[::1]:6443", "::1", 6443), ("https://dhow.example", "dhow.example", 443)] {
            let server = Server::parse(url).unwrap();
            assert_eq!((server.host.as_str(), server.port), (host, port));
        }
        for bad in ["http://a:1", "a:1", "https://", ""] {
            assert!(Server::parse(bad).is_err(), "{bad}");
        }
    }
}
