//! Searches for a direct path to the peer of a relayed link, for the lifetime of the link.

use crate::connection::Connection;
use crate::endpoint::Endpoint;
use crate::error::QuicError;
use crate::header::StreamHeader;
use crate::relay::packet::NodeAddr;
use dhow_mesh::{PathFinder, PathOut};
use dhow_types::{Machine, Time};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tokio::io::AsyncWriteExt;

/// How long telling the other node may take; it is told again with the next search.
const SHARE: Duration = Duration::from_secs(1);

/// Carries out what [`PathFinder`] wishes, and gives `taken` each path that is taken, until the link ends.
pub(crate) async fn search(
    endpoint: &Endpoint,
    connection: &Connection,
    taken: impl Fn(Option<SocketAddr>),
) -> QuicError {
    let Some(node) = NodeAddr::behind(connection.remote_addr()) else {
        return connection.closed().await;
    };
    let mut search = endpoint.socket().direct().search(node);
    let began = Instant::now();
    let now = || Time::from_ms(i64::try_from(began.elapsed().as_millis()).unwrap_or(i64::MAX));
    let mut finder = PathFinder::new(now());
    let mut wishes = Vec::new();
    loop {
        let wait = finder.next_wake().map_or(0, |next| next.ms_since(now()));
        let news = tokio::select! {
            why = connection.closed() => return why,
            news = search.news.recv() => match news {
                Some(news) => Some(news),
                // A later link to the same node searches.
                None => return connection.closed().await,
            },
            () = tokio::time::sleep(Duration::from_millis(wait)) => None,
        };
        match news {
            Some(news) => finder.handle(now(), news, &mut wishes),
            None => finder.wake(now(), &mut wishes),
        }
        for wish in wishes.drain(..) {
            match wish {
                PathOut::Share => share(endpoint, connection, search.mark).await,
                PathOut::Probe(addr) => {
                    if let Some(probe) = search.probe(addr) {
                        endpoint.socket().send(addr, &probe);
                    }
                }
                PathOut::Take(addr) => {
                    search.take(addr);
                    taken(addr);
                }
            }
        }
    }
}

/// Tells the other node where this one may be reached.
async fn share(endpoint: &Endpoint, connection: &Connection, mark: [u8; 8]) {
    let detours = endpoint.socket().detours().clone();
    let addrs = std::iter::once(endpoint.local_addr()).chain(detours.seen()).collect();
    // The answers may be others than the last ones: then this comes again.
    detours.discover_addresses();
    let told = async {
        let mut stream = connection.open(&StreamHeader::Candidates { mark, addrs }).await?;
        stream.shutdown().await.map_err(|error| QuicError::Lost(error.to_string()))
    };
    if let Err(error) = tokio::time::timeout(SHARE, told).await.unwrap_or(Err(QuicError::TimedOut)) {
        tracing::debug!(%error, "sending this node's addresses to a peer failed");
    }
}
