//! The HTTP ingress proxy that runs on each node.
//!
//! [`Proxy`] listens on the ports in its [`Routes`], looks up the rule for each request in their table (`dhow-routes`),
//! and sends the request directly to a ready endpoint through the node's switch, bypassing the Service address.
//!
//! | module | responsibility |
//! |---|---|
//! | `proxy` | reconciles listeners and routes with the desired state |
//! | `accept`, `client` | one listener; one client connection |
//! | `answer` | one request, from its head to the response head |
//! | `proxied` | forwarding to an endpoint, and retries |
//! | `passwords`, `hashing` | basic authentication, and the threads for its hashes |
//! | `external_auth`, `remote` | `auth-url`; connection pools for it and for `ExternalName` Services |
//! | `exchange`, `access_log` | request IDs, limits, HSTS and the access log |
//! | `settings`, `balancer` | the node's settings; forwarded headers and the PROXY protocol |
//! | `handshake`, `backend_tls` | TLS with clients; TLS with endpoints |
//! | `stream`, `datagrams` | TCP and TLS routes; UDP routes |
//! | `mesh` | connections from Pods to Services that have routes |
//! | `upstream` | the endpoints of a Service and their idle connections |
//! | `link`, `http1`, `http2` | one connection to an endpoint |
//!
//! Invariants: a request that may have reached a program is retried only if its route or Service enables retries and
//! its method allows them. With HTTP/1 there is no task between a request and its endpoint: the caller that awaits the
//! response drives the connection. The request path takes no lock that another client connection could hold, unless the
//! Service enables retries, or the route has limits or external authentication, or the node has an access log.
//! Changing routes closes no connection. Deliberately absent: API access; the caller supplies
//! routes and keys.

mod accept;
mod access_log;
mod answer;
mod authorities;
mod backend_tls;
mod balancer;
mod body;
mod client;
mod datagrams;
mod exchange;
mod external_auth;
mod handshake;
mod hashing;
mod headers;
mod http1;
mod http2;
mod keys;
mod link;
mod mesh;
mod mirror;
mod pages;
mod passwords;
mod proxied;
mod proxy;
mod remote;
mod settings;
mod stream;
mod upstream;

pub use access_log::AccessLog;
pub use authorities::{Authorities, AuthorityError};
pub use keys::{Key, KeyError};
pub use passwords::Passwords;
pub use proxy::{Config, Event, Proxy, Routes};
pub use settings::{Hsts, Settings};
