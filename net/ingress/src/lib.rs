//! The HTTP ingress proxy that runs on each node.
//!
//! [`Proxy`] listens on the ports in its [`Routes`], looks up the rule for each request in their table (`dhow-routes`),
//! and sends the request directly to a ready endpoint through the node's switch, bypassing the Service address.
//!
//! | module | responsibility |
//! |---|---|
//! | `proxy` | reconciles listeners and routes with the desired state |
//! | `downstream` | listeners and client connections: HTTP, TCP, TLS and UDP, also from Pods |
//! | `request` | one request: its rule, limits, headers, forwarding and retries |
//! | `auth` | basic and external authentication |
//! | `upstream` | the endpoints of a Service, hosts given by name, and the connections to both |
//! | `tls` | TLS with clients and with endpoints |
//! | `settings`, `access_log`, `errors` | the node's settings; the access log; counts of the proxy's own errors |
//!
//! Invariants: a request that may have reached a program is retried only if its route or Service enables retries and
//! its method allows them. With HTTP/1 there is no task between a request and its endpoint: the caller that awaits the
//! response drives the connection. A successful request takes no lock that another client connection could hold, unless the
//! Service enables retries, or the route has limits or external authentication, or the node has an access log.
//! Changing routes closes no connection. Deliberately absent: API access; the caller supplies
//! routes and keys.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests have no tenants"))]

mod access_log;
mod auth;
mod downstream;
mod errors;
mod proxy;
mod request;
mod settings;
mod tls;
mod upstream;

pub use access_log::AccessLog;
pub use auth::passwords::Passwords;
pub use errors::{ErrorCounts, ErrorReading, ProxyError};
pub use proxy::{Config, Event, Proxy, Routes};
pub use settings::{Hsts, Settings};
pub use tls::authorities::{Authorities, AuthorityError};
pub use tls::keys::{Key, KeyError};
