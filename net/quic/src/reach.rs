//! Connects to a node, directly or through a control node.

use crate::NODE_PREFIX;
use crate::connection::Connection;
use crate::endpoint::Endpoint;
use crate::error::QuicError;
use dhow_types::NodeName;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

/// How long reaching a node may take.
const REACH: Duration = Duration::from_secs(5);
/// How long a node may take to answer at its own address before it is called through a control node as well. Where there
/// is a way it takes milliseconds; a first packet that got lost is sent again after a second.
const HEAD_START: Duration = Duration::from_millis(1_200);

/// A link to a node whose certificate says that it is the one.
pub(crate) async fn reach(endpoint: &Endpoint, node: &NodeName, addr: SocketAddr) -> Result<Connection, QuicError> {
    let reached = tokio::time::timeout(REACH, by_either_way(endpoint, node, addr)).await;
    reached.unwrap_or(Err(QuicError::TimedOut))
}

async fn by_either_way(endpoint: &Endpoint, node: &NodeName, addr: SocketAddr) -> Result<Connection, QuicError> {
    let relayed = || checked(node, endpoint.connect_relayed(node.as_str()));
    let mut direct = pin!(checked(node, endpoint.connect(addr, node.as_str())));
    let error = match tokio::time::timeout(HEAD_START, &mut direct).await {
        Ok(Ok(connection)) => return Ok(connection),
        Ok(Err(error)) => error,
        Err(_) => {
            let mut relayed = pin!(relayed());
            return tokio::select! {
                made = &mut direct => match made {
                    Ok(connection) => Ok(connection),
                    Err(error) => relayed.await.map_err(|_| error),
                },
                made = &mut relayed => match made {
                    Ok(connection) => Ok(connection),
                    Err(_) => direct.await,
                },
            };
        }
    };
    // Somebody else has its address, as it happens where private ones are used twice.
    relayed().await.map_err(|_| error)
}

/// Refuses whoever answers for a node and is another.
async fn checked(
    node: &NodeName,
    connecting: impl Future<Output = Result<Connection, QuicError>>,
) -> Result<Connection, QuicError> {
    let connection = connecting.await?;
    if connection.peer().strip_prefix(NODE_PREFIX) != Some(node.as_str()) {
        connection.close();
        return Err(QuicError::Identity(format!("`{}` responded at the address of node `{node}`", connection.peer())));
    }
    Ok(connection)
}
