//! Receives a volume of a backup from a client, and passes it to a node (`dhow restore --volumes`).
//!
//! The request is a WebSocket with the channels of `exec`: the archive is the input, and a `Status` ends the session.
//!
//! Invariant: unless the client asks for it, no data on a node is replaced. A volume is restored only if no connected node has data of it, and all
//! its own nodes have said so or were removed.

use crate::backup::restore::awaited;
use crate::backup::volumes::{CHECKS_MAX, VolumeAccess, volume_kind};
use crate::protocol::body::RequestBody;
use crate::protocol::response::ApiResponse;
use crate::streams::kubelet::get_object;
use crate::streams::websocket::{self, Encoding};
use crate::streams::{Streams, transfer, upgrade};
use bytes::Bytes;
use dhow_api::kinds::Kinds;
use dhow_api::status::{ApiError, Reason};
use dhow_api::{Tree, meta};
use dhow_controllers::VolumeData;
use dhow_gate::Query;
use dhow_gate::write::{self as plan, Name};
use dhow_quic::channels::Channel;
use dhow_replication::transfer::{self as node_request, Outcome, Place, SnapshotHandle};
use dhow_state::{Key, Object};
use futures_util::{SinkExt as _, Stream, StreamExt as _};
use http::Request;
use hyper_util::rt::TokioIo;
use serde_json::json;
use std::collections::BTreeSet;
use std::io;
use std::time::Duration;
use tokio_tungstenite::tungstenite::{self, Message};

/// The time that a client has to read the result. Closing with unread input would reset the connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

/// The annotation of a Pod with the time at which one of its volumes was restored.
const RESTORED_ANNOTATION: &str = "dhow.dev/volume-restored";

/// The destination of an archive.
pub(super) struct Target {
    pub(super) node: String,
    place: Place,
    /// The PersistentVolume that gets the directory; `None` for a snapshot.
    volume: Option<String>,
    /// The node sets the volume's directory aside.
    replaces: bool,
}

/// GET `/dhow/v1/restore?volume=NAME` or `?snapshot=NAME`. `node` names the node to use if the data has none, and
/// `replace=true` allows it to replace the volume's data.
pub(crate) async fn upload(access: VolumeAccess, request: Request<RequestBody>) -> Result<ApiResponse, ApiError> {
    let ((), answer) = upgrade::websocket(request.headers(), &[("v5.channel.k8s.io", ())])?;
    let query = Query::parse(request.uri().query().unwrap_or(""));
    let streams = access.streams.clone();
    let node = query.non_empty("node");
    let target = match (query.non_empty("volume"), query.non_empty("snapshot")) {
        (Some(volume), None) => {
            target_of_volume(&access, volume, node, query.non_empty("replace") == Some("true")).await?
        }
        (None, Some(name)) => Target {
            node: other_node(&streams, node)?,
            place: Place::Snapshot(name.to_owned()),
            volume: None,
            replaces: false,
        },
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

/// Chooses the node for a volume's archive. If a copy in sync has survived, fails with [`Reason::AlreadyExists`], and ends
/// that copy's wait for the nodes that have lost theirs.
pub(super) async fn target_of_volume(
    access: &VolumeAccess,
    volume: &str,
    named: Option<&str>,
    replaces: bool,
) -> Result<Target, ApiError> {
    let streams = &*access.streams;
    get_object(streams, volume_kind(), Name { namespace: "", name: volume }).await?;
    let Survey { data, taken, with_data, lost, silent, .. } = Survey::of(streams, volume).await?;
    if let Some(node) = with_data.iter().find(|node| replaces && data.node() == Ok(node.as_str())) {
        return Ok(Target { node: node.clone(), place: data.source.place, volume: Some(volume.to_owned()), replaces });
    }
    if let Some(node) = with_data.iter().find(|node| data.in_sync.contains(node)) {
        if silent.is_none() && !lost.is_empty() {
            match access.update(volume, |tree, _| VolumeData::drop_lost(tree, &lost, &with_data)).await {
                Ok(()) => tracing::info!(volume, node, ?lost, "a volume goes on with its surviving copy"),
                Err(error) => tracing::debug!(volume, error = error.message, "a surviving copy keeps waiting"),
            }
        }
        return Err(ApiError::new(409, Reason::AlreadyExists, format!("node {node} has its data")));
    }
    let conflict = |why| ApiError::new(409, Reason::Conflict, why);
    silent.map(conflict).map_or(Ok(()), Err)?;
    let node = match (&with_data[..], data.holders.iter().find(|holder| is_node(streams, holder))) {
        ([], Some(holder)) => holder.clone(),
        ([], None) => other_node(streams, named)?,
        // The import leaves that directory as it is.
        ([only], _) if !data.has_record && named == Some(only) => only.clone(),
        ([node, ..], _) => return Err(conflict(describe_other_data(&data, node))),
    };
    if taken.contains(&node) {
        return Err(conflict(format!("another volume on node {node} has the same handle; choose another --node")));
    }
    Ok(Target { node, place: data.source.place, volume: Some(volume.to_owned()), replaces: false })
}

/// The answers of the nodes to the question whether they have data of a volume.
struct Survey {
    data: VolumeData,
    /// The nodes on which the volume's handle belongs to another volume. They are not asked.
    taken: BTreeSet<String>,
    /// The other volumes that name the same directory, as those of Compose projects that share one.
    links: Vec<String>,
    with_data: Vec<String>,
    /// The nodes that the search after a restore waits for, and that have no data or were removed.
    lost: Vec<String>,
    /// The error of a node that may have data, but has not answered.
    silent: Option<String>,
}

impl Survey {
    /// Asks all connected nodes too: a restored cluster does not know where the volume has moved since the backup.
    async fn of(streams: &Streams, volume: &str) -> Result<Self, ApiError> {
        let all: Vec<_> = streams.store.replica.state().list(&volume_kind().resource(), None).cloned().collect();
        let own = all.iter().find(|object| *object.key.name == *volume);
        let data = own.and_then(VolumeData::of);
        let data = data.ok_or_else(|| ApiError::bad_request("it is neither a local nor a replicated volume"))?;
        let handle = own.map(|own| own.part("spec.csi.volumeHandle"));
        let namesakes = all.iter().filter(|other| Some(other.part("spec.csi.volumeHandle")) == handle);
        let links = namesakes.clone().filter(|other| {
            let is_same = |it: VolumeData| !it.has_record && !data.has_record && it.holders == data.holders;
            *other.key.name != *volume && VolumeData::of(other).is_some_and(is_same)
        });
        let links = links.map(|link| link.key.name.to_string()).collect();
        let mut taken: BTreeSet<String> = namesakes.filter_map(VolumeData::of).flat_map(|it| it.holders).collect();
        taken.retain(|node| !data.holders.contains(node));
        let mut nodes: BTreeSet<String> = data.holders.iter().cloned().chain(streams.nodes.names()).collect();
        nodes.retain(|node| is_node(streams, node) && !taken.contains(node));
        let checks: Vec<_> = nodes.iter().map(|node| transfer::has(streams, node, data.source.place.clone())).collect();
        let answers: Vec<_> = futures_util::stream::iter(checks).buffered(CHECKS_MAX).collect().await;
        let mut with_data = Vec::new();
        let mut silent = None;
        let mut lost: Vec<_> = data.awaited.iter().filter(|node| !is_node(streams, node)).cloned().collect();
        for (node, answer) in nodes.into_iter().zip(answers) {
            match answer {
                Ok(true) => with_data.push(node),
                Ok(false) if data.awaited.contains(&node) => lost.push(node),
                Err(why) if data.holders.contains(&node) || !matches!(why, transfer::TransferError::Unsupported(_)) => {
                    silent = Some(format!("{why}; if that node is lost, run `dhow node remove {node}`"));
                }
                Ok(false) | Err(_) => {}
            }
        }
        Ok(Self { data, taken, links, with_data, lost, silent })
    }
}

/// Describes data that the cluster does not count as current, and the ways to go on.
fn describe_other_data(data: &VolumeData, node: &str) -> String {
    let keep = match data.has_record {
        true => format!("run `dhow volume promote CLAIM {node}`"),
        false => format!("repeat the command with `--node {node}`"),
    };
    format!(
        "node {node} has data of it that may be newer than the backup; to use that data, {keep}; to use the backup, \
         move the directory of {} out of `volumes` or `volumes/.replication/copies` on that node",
        data.source.place
    )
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
    Target { node, place, volume, replaces }: Target,
    archive: impl Stream<Item = Result<Bytes, String>>,
) -> Result<Tree, String> {
    let request = match place.clone() {
        Place::Volume(handle) if replaces => node_request::Request::Replace(handle),
        place => node_request::Request::Import(place),
    };
    let outcome = transfer::import(&access.streams, &node, &request, archive).await?;
    if let Some(volume) = volume {
        let reassigned = reassign(access, &volume, &node).await;
        reassigned.map_err(|why| format!("node {node} has the data, but the volume does not use it: {why}"))?;
    }
    let mut status = json!({"status": "Success", "node": node, "kept": outcome == Outcome::Present});
    if let Place::Snapshot(name) = place {
        meta::set(&mut status, "snapshotHandle", SnapshotHandle { node, name }.to_string());
    }
    Ok(status)
}

/// Makes the directory on `node` the volume's data, unless another node has come back with data during the upload.
pub(super) async fn reassign(access: &VolumeAccess, volume: &str, node: &str) -> Result<(), String> {
    let Survey { data, links, with_data, silent, .. } =
        Survey::of(&access.streams, volume).await.map_err(|it| it.message)?;
    // The copies of a node that already leads may have been rebuilt from it.
    if data.node() != Ok(node) {
        let other = with_data.iter().find(|other| *other != node);
        other.map(|other| describe_other_data(&data, other)).or(silent).map_or(Ok(()), Err)?;
    }
    for name in std::iter::once(volume).chain(links.iter().map(String::as_str)) {
        let reassigned = access.update(name, |volume, now| {
            awaited::unmark(volume);
            VolumeData::reassign(volume, node, now)
        });
        reassigned.await.map_err(|error| error.message)?;
        if let Err(error) = wake_pods(access, name).await {
            tracing::debug!(volume = name, error = error.message, "the Pods of a restored volume were not told");
        }
    }
    Ok(())
}

/// Annotates the Pods that use a volume, which makes their agents mount it now instead of after their back-off.
async fn wake_pods(access: &VolumeAccess, volume: &str) -> Result<(), ApiError> {
    let replica = &access.streams.store.replica;
    let volume = replica.state().get(&Key::new("persistentvolumes", "", volume)).cloned();
    let claim = volume.map(|volume| volume.part("spec.claimRef")).unwrap_or_default();
    let namespace = meta::text(&claim, "namespace");
    let pods: Vec<_> = replica.state().list("pods", Some(namespace)).cloned().collect();
    let kind = Kinds::built_in().by_kind("v1", "Pod").expect("the kind is built in");
    for pod in pods.iter().filter(|pod| uses(pod, meta::text(&claim, "name"))) {
        let name = Name { namespace, name: &pod.key.name };
        let written = access.admission.write(kind, false, |ctx| {
            let mut tree = ctx.view.get(&pod.key).ok_or_else(|| ApiError::not_found("pods", name.name))?.tree();
            meta::set_annotation(&mut tree, RESTORED_ANNOTATION, &ctx.now.to_rfc3339());
            plan::update(&ctx.unasked(), kind, name, tree)
        });
        written.await?;
    }
    Ok(())
}

fn uses(pod: &Object, claim: &str) -> bool {
    let names = |volume: &Tree| match volume.get("ephemeral") {
        Some(_) => claim == format!("{}-{}", pod.key.name, meta::text(volume, "name")),
        None => volume["persistentVolumeClaim"]["claimName"] == claim,
    };
    pod.part("spec.volumes").as_array().is_some_and(|volumes| volumes.iter().any(names))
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
