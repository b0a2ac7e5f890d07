//! The way of the world into the cluster by HTTP: a proxy on each node.
//!
//! [`Proxy`] listens on the ports that its [`Routes`] ask for, finds the rule for each request in their table (`dhow-routes`),
//! and sends the request straight to a ready endpoint through the node's switch: no service address lies between.
//!
//! | module | |
//! |---|---|
//! | `proxy` | keeps listeners and routes in line with what is wanted |
//! | `accept`, `client` | one listener; one connection of a client |
//! | `answer` | one request, from its head to that of the response |
//! | `proxied` | its way to an endpoint, and to another one if that fails |
//! | `stream` | connections that are passed on as they are |
//! | `upstream` | the endpoints of a service, and their connections that are free |
//! | `link`, `http1`, `http2` | one connection to an endpoint |
//!
//! Invariants: a request that may have reached a program is sent again only if its route or service asks for that, and its
//! method allows it. No task stands between a request and its endpoint with HTTP/1: who waits for the response drives the
//! connection. The path of a request has no lock that another connection of a client could hold, unless its service asks for
//! retries. A change of routes breaks no connection. Deliberately absent: the API; whoever starts the
//! proxy gives it routes and keys.

mod accept;
mod answer;
mod body;
mod client;
mod headers;
mod http1;
mod http2;
mod keys;
mod link;
mod mirror;
mod pages;
mod passwords;
mod proxied;
mod proxy;
mod stream;
mod upstream;

pub use keys::{Key, KeyError};
pub use passwords::Passwords;
pub use proxy::{Config, Event, Proxy, Routes};
