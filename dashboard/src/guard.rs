//! Decides which requests come from the user's own dashboard page.
//!
//! Other programs share the loopback address, and every web page in the user's browser can send requests to it. So a
//! request needs a fixed `Host` (against DNS rebinding), our `Origin`, and a token. The token is never a cookie:
//! cookies ignore ports, and Pods serve their own pages on node ports of the same address.

use crate::response::Failure;
use http::header::{HOST, ORIGIN, SEC_WEBSOCKET_PROTOCOL, UPGRADE};
use http::{HeaderMap, Method};
use std::io;
use tokio::sync::watch;

const TOKEN_HEADER: &str = "x-dhow-token";
/// A browser cannot set headers on a WebSocket, so the token is one of its subprotocols.
const TOKEN_PROTOCOL: &str = "dhow.token.";
const LINK_TOKEN: &str = "#token=";

pub(crate) struct Guard {
    hosts: [String; 2],
    session: String,
    /// The only link that can log in. Using it replaces it.
    link: watch::Sender<String>,
}

impl Guard {
    pub(crate) fn new(port: u16) -> io::Result<Self> {
        // Browsers leave out the default port.
        let hosts = ["127.0.0.1", "localhost"].map(|host| match port {
            80 => host.to_owned(),
            port => format!("{host}:{port}"),
        });
        Ok(Self { link: watch::Sender::new(new_link(&hosts[0])?), session: new_token()?, hosts })
    }

    pub(crate) fn links(&self) -> watch::Receiver<String> {
        self.link.subscribe()
    }

    /// Checks `Host` and `Origin`. Browsers send no `Origin` with a GET of their own origin.
    pub(crate) fn check_source(&self, method: &Method, headers: &HeaderMap) -> Result<(), Failure> {
        let host = text(headers, HOST.as_str()).filter(|host| self.hosts.iter().any(|own| own == host));
        let Some(host) = host else {
            return Err(Failure::forbidden(format!("the dashboard is served only as http://{}", self.hosts[0])));
        };
        let is_own = match headers.get(ORIGIN) {
            Some(origin) => origin.as_bytes().strip_prefix(b"http://") == Some(host.as_bytes()),
            None => method == Method::GET && !headers.contains_key(UPGRADE),
        };
        if is_own { Ok(()) } else { Err(Failure::forbidden("the request's `Origin` is not the dashboard")) }
    }

    pub(crate) fn check_session(&self, headers: &HeaderMap) -> Result<(), Failure> {
        let protocols = text(headers, SEC_WEBSOCKET_PROTOCOL.as_str()).unwrap_or_default().split(',');
        let offered = protocols.filter_map(|protocol| protocol.trim().strip_prefix(TOKEN_PROTOCOL)).next();
        match text(headers, TOKEN_HEADER).or(offered) {
            Some(token) if is_same(token, &self.session) => Ok(()),
            _ => Err(no_session("not logged in")),
        }
    }

    /// Exchanges the token of the current link for the session token.
    pub(crate) fn log_in(&self, token: &str) -> Result<&str, Failure> {
        let next = new_link(&self.hosts[0]).map_err(|error| Failure::new(500, "InternalError", error.to_string()))?;
        let is_valid = self.link.send_if_modified(|link| {
            let is_valid = link.split_once(LINK_TOKEN).is_some_and(|(_, own)| is_same(token, own));
            if is_valid {
                *link = next;
            }
            is_valid
        });
        if is_valid { Ok(&self.session) } else { Err(no_session("this link was used already, or is not valid")) }
    }
}

fn no_session(problem: &str) -> Failure {
    Failure::new(401, "NoSession", format!("{problem}: open the newest link that `dhow ui` has printed"))
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

/// Compares in a time that does not depend on where the texts differ.
fn is_same(given: &str, secret: &str) -> bool {
    given.len() == secret.len() && given.bytes().zip(secret.bytes()).fold(0, |sum, (a, b)| sum | (a ^ b)) == 0
}

fn new_link(host: &str) -> io::Result<String> {
    Ok(format!("http://{host}/{LINK_TOKEN}{}", new_token()?))
}

fn new_token() -> io::Result<String> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(|error| io::Error::other(error.to_string()))?;
    Ok(format!("{:032x}", u128::from_ne_bytes(bytes)))
}
