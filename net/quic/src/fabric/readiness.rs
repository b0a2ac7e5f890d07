//! Streams on which two nodes of a Site exchange reports of their ready Pods. The content is opaque here.

use std::time::Duration;

use dhow_types::NodeName;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use super::{Fabric, Inner};
use crate::connection::BiStream;
use crate::header::StreamHeader;
use crate::site_peers::SitePeers;

/// Holds 2,000 addresses with the longest namespaces. The rest of a longer report is not read.
const REPORT_BYTES_MAX: u64 = 256 << 10;
const EXCHANGE_MAX: Duration = Duration::from_secs(2);

/// Takes a peer's report, and returns this node's.
pub(super) type Responder = Box<dyn Fn(NodeName, &[u8]) -> Vec<u8> + Send + Sync>;

impl Fabric {
    pub fn site_peers(&self) -> SitePeers {
        self.0.endpoint.site_peers().clone()
    }

    /// Answers the reports of the Site's other nodes. They are refused before the first call.
    pub fn accept_readiness(&self, respond: impl Fn(NodeName, &[u8]) -> Vec<u8> + Send + Sync + 'static) {
        self.0.readiness.get_or_init(|| Box::new(respond));
    }

    /// Sends a report to a node and returns its own. Without a link, a cautious node only starts a background dial.
    pub async fn exchange_readiness(&self, node: &NodeName, report: &[u8]) -> Option<Vec<u8>> {
        self.0.reachability(node);
        let connection = self.0.peer(node).borrow().usable(self.0.switch.quic_addr(node))?;
        let exchange = async {
            let mut stream = connection.open(&StreamHeader::Readiness).await.ok()?;
            send(&mut stream, report).await?;
            receive(&mut stream).await
        };
        timeout(EXCHANGE_MAX, exchange).await.ok()?
    }
}

pub(super) async fn answer(inner: &Inner, node: NodeName, mut stream: BiStream) {
    let exchange = async {
        let respond = inner.readiness.get().filter(|_| inner.endpoint.site_peers().contains(&node))?;
        let report = receive(&mut stream).await?;
        send(&mut stream, &respond(node.clone(), &report)).await
    };
    if !matches!(timeout(EXCHANGE_MAX, exchange).await, Ok(Some(()))) {
        tracing::debug!(%node, "a readiness report was refused or interrupted");
    }
}

async fn send(stream: &mut BiStream, report: &[u8]) -> Option<()> {
    stream.write_all(report).await.ok()?;
    stream.shutdown().await.ok()
}

async fn receive(stream: &mut BiStream) -> Option<Vec<u8>> {
    let mut report = Vec::new();
    stream.take(REPORT_BYTES_MAX).read_to_end(&mut report).await.ok()?;
    Some(report)
}
