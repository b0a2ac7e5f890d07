//! Receives a volume of a backup from a client, and passes it to a node (`dhow restore --volumes`).
//!
//! The request is a WebSocket with the channels of `exec`: the archive is the input, and a `Status` ends the session.
//!
//! Invariant: no data on a node is replaced. A volume is restored only if all its nodes have none, or were removed.

use crate::backup::volumes::{VolumeAccess, volume_kind};
use crate::protocol::body::RequestBody;
use crate::protocol::response::ApiResponse;
use crate::streams::kubelet::get_object;
use crate::streams::websocket::{self, Encoding};
use crate::streams::{Streams, transfer, upgrade};
use bytes::Bytes;
use dhow_api::status::{ApiError, Reason};
use dhow_api::{Tree, meta};
use dhow_controllers::VolumeData;
use dhow_gate::Query;
use dhow_gate::write::{Name, key_of};
use dhow_quic::channels::Channel;
use dhow_replication::transfer::{Outcome, Place, SnapshotHandle};
use dhow_state::Key;
use futures_util::{SinkExt as _, Stream, StreamExt as _};
use http::Request;
use hyper_util::rt::TokioIo;
use serde_json::json;
use std::io;
use std::time::Duration;
use tokio_tungstenite::tungstenite::{self, Message};

/// The time that a client has to read the result. Closing with unread input would reset the connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

/// The destination of an archive.
struct Target {
    node: String,
    place: Place,
    /// The PersistentVolume that gets the directory; `None` for a snapshot.
    volume: Option<String>,
}

/// GET `/dhow/v1/restore?volume=NAME` or `?snapshot=NAME`. `node` names the node to use if the data has none.
pub(crate) async fn upload(access: VolumeAccess, request: Request<RequestBody>) -> Result<ApiResponse, ApiError> {
    let ((), answer) = upgrade::websocket(request.headers(), &[("v5.channel.k8s.io", ())])?;
    let query = Query::parse(request.uri().query().unwrap_or(""));
    let (streams, node) = (access.streams.clone(), query.non_empty("node"));
    let target = match (query.non_empty("volume"), query.non_empty("snapshot")) {
        (Some(volume), None) => target_of_volume(&streams, volume, node).await?,
        (None, Some(name)) => {
            Target { node: other_node(&streams, node)?, place: Place::Snapshot(name.to_owned()), volume: None }
        }
        _ => return Err(ApiError::bad_request("specify either volume or snapshot")),
    };
    let stop = streams.store.stop.clone();
    streams.tasks.spawn("restore of a volume", async move {
        if let Some(Err(error)) = stop.or(session(&access, target, request)).await {
            tracing::debug!(%error, "the restore of a volume was interrupted");
        }
    });
    Ok(answer)
}

async fn target_of_volume(streams: &Streams, volume: &str, node: Option<&str>) -> Result<Target, ApiError> {
    let name = Name { namespace: "", name: volume };
    get_object(streams, volume_kind(), name).await?;
    let stored = streams.store.replica.state().get(&key_of(volume_kind(), name)).cloned();
    let data = stored.as_ref().and_then(VolumeData::of);
    let data = data.ok_or_else(|| ApiError::bad_request("it is neither a local nor a replicated volume"))?;
    let holders: Vec<&String> = data.holders.iter().filter(|holder| is_node(streams, holder)).collect();
    let mut unknown = None;
    for holder in &holders {
        match transfer::has(streams, holder, data.source.place.clone()).await {
            Ok(true) => return Err(ApiError::new(409, Reason::AlreadyExists, format!("node {holder} has its data"))),
            Ok(false) => {}
            Err(why) => unknown = Some(format!("{why}; if that node is lost, run `dhow node remove {holder}`")),
        }
    }
    if let Some(why) = unknown {
        return Err(ApiError::new(409, Reason::Conflict, why));
    }
    let node = holders.first().map_or_else(|| other_node(streams, node), |holder| Ok((*holder).clone()))?;
    Ok(Target { node, place: data.source.place, volume: Some(volume.to_owned()) })
}

/// Returns the node that the client names, or the only one.
fn other_node(streams: &Streams, named: Option<&str>) -> Result<String, ApiError> {
    match (named, streams.nodes.names().as_slice()) {
        (Some(node), _) if is_node(streams, node) => Ok(node.to_owned()),
        (Some(node), _) => Err(ApiError::bad_request(format!("node \"{node}\" not found"))),
        (None, [only]) => Ok(only.clone()),
        (None, _) => Err(ApiError::bad_request("it needs a node: choose one with --node")),
    }
}

fn is_node(streams: &Streams, name: &str) -> bool {
    streams.store.replica.state().get(&Key::new("nodes", "", name)).is_some()
}

async fn session(access: &VolumeAccess, target: Target, request: Request<RequestBody>) -> tungstenite::Result<()> {
    let client = TokioIo::new(hyper::upgrade::on(request).await.map_err(io::Error::other)?);
    let (mut outgoing, mut incoming) = websocket::accept(client).await.split();
    let result = restore(access, target, input(&mut incoming)).await;
    let status = result.unwrap_or_else(|message| json!({"status": "Failure", "message": message}));
    outgoing.send(Encoding::Binary.message(Channel::Error as u8, status.to_string().as_bytes())).await?;
    let _late = tokio::time::timeout(CLOSE_TIMEOUT, async { while let Some(Ok(_)) = incoming.next().await {} }).await;
    Ok(())
}

async fn restore(
    access: &VolumeAccess,
    Target { node, place, volume }: Target,
    archive: impl Stream<Item = Result<Bytes, String>>,
) -> Result<Tree, String> {
    let outcome = transfer::import(&access.streams, &node, place.clone(), archive).await?;
    if let Some(volume) = volume {
        let reassigned = access.update(&volume, |volume, now| VolumeData::reassign(volume, &node, now)).await;
        reassigned
            .map_err(|error| format!("node {node} has the data, but updating the volume failed: {}", error.message))?;
    }
    let mut status = json!({"status": "Success", "node": node, "kept": outcome == Outcome::Present});
    if let Place::Snapshot(name) = place {
        meta::set(&mut status, "snapshotHandle", SnapshotHandle { node, name }.to_string());
    }
    Ok(status)
}

/// Returns the client's input. It ends without an error only if the client closes that channel.
fn input(
    messages: impl Stream<Item = tungstenite::Result<Message>> + Unpin,
) -> impl Stream<Item = Result<Bytes, String>> {
    futures_util::stream::try_unfold(messages, async |mut messages| {
        while let Some(Ok(message)) = messages.next().await {
            match Encoding::Binary.read(message).and_then(|(channel, bytes)| Some((Channel::of(channel)?, bytes))) {
                Some((Channel::Stdin, bytes)) => return Ok(Some((bytes, messages))),
                Some((Channel::Close, _)) => return Ok(None),
                _ => {}
            }
        }
        Err("the upload was interrupted".to_owned())
    })
}
