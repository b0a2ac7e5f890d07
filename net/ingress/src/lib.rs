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
//! | `handshake`, `backend_tls` | TLS with clients; TLS with endpoints |
//! | `stream`, `datagrams` | TCP and TLS routes; UDP routes |
//! | `mesh` | connections from Pods to Services that have routes |
//! | `upstream` | the endpoints of a Service and their idle connections |
//! | `link`, `http1`, `http2` | one connection to an endpoint |
//!
//! Invariants: a request that may have reached a program is retried only if its route or Service enables retries and
//! its method allows them. With HTTP/1 there is no task between a request and its endpoint: the caller that awaits the
//! response drives the connection. The request path takes no lock that another client connection could hold, unless the
//! Service enables retries. Changing routes closes no connection. Deliberately absent: API access; the caller supplies
//! routes and keys.

mod accept;
mod answer;
mod authorities;
mod backend_tls;
mod body;
mod client;
mod datagrams;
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
mod stream;
mod upstream;

pub use authorities::{Authorities, AuthorityError};
pub use keys::{Key, KeyError};
pub use passwords::Passwords;
pub use proxy::{Config, Event, Proxy, Routes};
