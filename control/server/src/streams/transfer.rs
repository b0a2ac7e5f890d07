//! Has nodes copy volumes and snapshots. Between two nodes the data passes through this control node, unstored.

use crate::streams::Streams;
use crate::streams::kubelet::{error_from, get};
use bytes::Bytes;
use dhow_api::status::{ApiError, CauseReason};
use dhow_quic::channels::{Channel, read_frame, write_frame};
use dhow_replication::transfer::{Outcome, PATH, Place, Request, Source, Transfer};
use futures_util::{Stream, StreamExt as _, TryStreamExt as _};
use http::StatusCode;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use std::pin::pin;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

/// The time that a node has to say whether it has a directory. Then it counts as unreachable.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);

/// The failure of a request to a node.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TransferError {
    /// This node's agent has no part in transfers.
    #[error("the agent of node {0} cannot copy volumes: it is a slim agent, or needs an upgrade")]
    Unsupported(String),
    #[error("{0}")]
    Failed(String),
}

impl From<String> for TransferError {
    fn from(why: String) -> Self {
        Self::Failed(why)
    }
}

impl From<TransferError> for String {
    fn from(error: TransferError) -> Self {
        error.to_string()
    }
}

/// Carries out a controller's transfer.
pub(crate) async fn run(streams: &Streams, transfer: Transfer) -> Result<(), ApiError> {
    match transfer {
        Transfer::Copy { from_node, from, to_node, to } if from_node == to_node => {
            ask(streams, &to_node, &Request::Copy { from, to }).await.map(drop).map_err(ApiError::unavailable)
        }
        Transfer::Copy { from_node, from, to_node, to } => {
            if has(streams, &to_node, to.clone()).await.map_err(ApiError::unavailable)? {
                return Ok(());
            }
            let exported = export(streams, &from_node, from).await.map_err(ApiError::unavailable)?;
            let pieces = require_intact(exported, from_node);
            import(streams, &to_node, &Request::Import(to), pieces).await.map(drop).map_err(ApiError::unavailable)
        }
        Transfer::FindSnapshot(handle) => {
            let place = Place::Snapshot(handle.name.clone());
            if has(streams, &handle.node, place).await.map_err(ApiError::unavailable)? {
                return Ok(());
            }
            let why = format!("node {} has no snapshot \"{}\"", handle.node, handle.name);
            Err(ApiError::unavailable(why).with_cause(CauseReason::SnapshotMissing))
        }
        Transfer::RemoveSnapshot(handle) => {
            let request = Request::RemoveSnapshot(handle.name);
            ask(streams, &handle.node, &request).await.map(drop).map_err(ApiError::unavailable)
        }
    }
}

/// Returns whether a node has a directory, or a replica of it.
pub(crate) async fn has(streams: &Streams, node: &str, place: Place) -> Result<bool, TransferError> {
    let answer = tokio::time::timeout(CHECK_TIMEOUT, ask(streams, node, &Request::Check(place))).await;
    Ok(answer.map_err(|_| format!("node {node} does not answer"))?? == Outcome::Present)
}

/// Returns the pieces of a directory's archive, and then the outcome if the archive is complete, or else an error.
pub(crate) async fn export(
    streams: &Streams,
    node: &str,
    from: Source,
) -> Result<impl Stream<Item = Result<Received, String>> + Send + use<>, String> {
    let session = open(streams, node, &Request::Export(from)).await?;
    Ok(futures_util::stream::try_unfold(Some((session, node.to_owned())), async |open| {
        let Some((mut session, node)) = open else { return Ok(None) };
        let received = receive(&mut session, &node).await?;
        let open = matches!(received, Received::Piece(_)).then_some((session, node));
        Ok(Some((received, open)))
    }))
}

/// Fails in place of the last piece of an export with damaged files, so that no node accepts its archive.
fn require_intact(
    export: impl Stream<Item = Result<Received, String>>,
    node: String,
) -> impl Stream<Item = Result<Bytes, String>> {
    let mut last = None;
    export.try_filter_map(move |received| {
        std::future::ready(match received {
            Received::Piece(piece) => Ok(last.replace(piece)),
            Received::End(Outcome::Damaged(paths)) => {
                let first = paths.first().map_or("", String::as_str);
                Err(format!("node {node}: the source has damaged files, such as `{first}`; repair or remove them"))
            }
            Received::End(_) => Ok(last.take()),
        })
    })
}

/// Creates a directory on a node from an archive. After an error in `pieces`, the node discards what it has received.
pub(crate) async fn import(
    streams: &Streams,
    node: &str,
    request: &Request,
    pieces: impl Stream<Item = Result<Bytes, String>>,
) -> Result<Outcome, String> {
    let (mut incoming, mut outgoing) = tokio::io::split(open(streams, node, request).await?);
    tokio::select! {
        // The node's reason explains a failed write.
        biased;
        outcome = outcome(&mut incoming, node) => outcome,
        Err(why) = send(&mut outgoing, node, pieces) => Err(why),
    }
}

async fn send(
    session: &mut (impl AsyncWrite + Unpin),
    node: &str,
    pieces: impl Stream<Item = Result<Bytes, String>>,
) -> Result<(), String> {
    let mut pieces = pin!(pieces);
    while let Some(piece) = pieces.next().await {
        write_frame(session, Channel::Stdin, &piece?).await.map_err(|error| lost(node, &error))?;
    }
    write_frame(session, Channel::Close, &[Channel::Stdin as u8]).await.map_err(|error| lost(node, &error))
}

/// Sends a request that has neither input nor output.
pub(crate) async fn ask(streams: &Streams, node: &str, request: &Request) -> Result<Outcome, TransferError> {
    Ok(outcome(&mut open(streams, node, request).await?, node).await?)
}

async fn open(streams: &Streams, node: &str, request: &Request) -> Result<TokioIo<Upgraded>, TransferError> {
    let answer = get(streams, node, PATH, Some("dhow-channels")).await.map_err(|error| error.message)?;
    match answer.status() {
        StatusCode::SWITCHING_PROTOCOLS => {}
        StatusCode::NOT_FOUND => return Err(TransferError::Unsupported(node.to_owned())),
        _ => return Err(lost(node, &error_from(answer).await.message).into()),
    }
    let mut session = TokioIo::new(hyper::upgrade::on(answer).await.map_err(|error| lost(node, &error))?);
    let request = serde_json::to_vec(request).expect("a request has only string keys");
    write_frame(&mut session, Channel::Stdin, &request).await.map_err(|error| lost(node, &error))?;
    Ok(session)
}

/// A message of a node.
pub(crate) enum Received {
    Piece(Bytes),
    /// Never a failure: that is an error.
    End(Outcome),
}

async fn receive(session: &mut (impl AsyncRead + Unpin), node: &str) -> Result<Received, String> {
    match read_frame(session).await.map_err(|error| lost(node, &error))? {
        Some((Channel::Stdout, piece)) => Ok(Received::Piece(piece)),
        Some((_, outcome)) => match serde_json::from_slice(&outcome).map_err(|error| lost(node, &error))? {
            Outcome::Failed(why) => Err(format!("node {node}: {why}")),
            outcome => Ok(Received::End(outcome)),
        },
        None => Err(lost(node, &"it ended early")),
    }
}

async fn outcome(session: &mut (impl AsyncRead + Unpin), node: &str) -> Result<Outcome, String> {
    match receive(session, node).await? {
        Received::End(outcome) => Ok(outcome),
        Received::Piece(_) => Err(lost(node, &"the node sent unexpected data")),
    }
}

fn lost(node: &str, why: &dyn std::fmt::Display) -> String {
    format!("the stream to node {node} failed: {why}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_copy_of_damaged_files_is_never_completed() {
        for (outcome, sent, fails) in [(Outcome::Done, 2, false), (Outcome::Damaged(vec!["f".to_owned()]), 1, true)] {
            let export = [Received::Piece("a".into()), Received::Piece("b".into()), Received::End(outcome)];
            let export = futures_util::stream::iter(export.map(Ok));
            let pieces: Vec<_> = require_intact(export, "n1".to_owned()).collect().await;
            assert_eq!(pieces.iter().flatten().count(), sent);
            assert_eq!(pieces[1].as_ref().is_err_and(|why| why.contains("`f`")), fails);
        }
    }
}
