//! Replicates volumes between nodes. All decisions are those of [`dhow_replication::Member`].
//!
//! | task | one for each | at its failure |
//! |---|---|---|
//! | [`run`] | node | no volume starts or hears of a new record |
//! | [`driver`] | volume that this node holds | the volume is fenced, and its member starts again from the disk |
//! | `driver::sender` | link from a primary | the member reconnects |
//! | [`receiver`] | stream to a copy | the primary reconnects |

pub(crate) mod aside;
mod disk;
mod driver;
mod lineages;
mod position;
mod receiver;
mod state_file;
mod status;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use dhow_agent::volumes::PersistentVolume;
use dhow_client::Event;
use dhow_quic::{Fabric, VolumeStream};
use dhow_replication::Record;
use dhow_tasks::{Stop, boxed};
use dhow_volume::CopyError;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use self::disk::Paths;
use self::state_file::StateFile;
use crate::storage::Storage;

pub(crate) use self::status::Statuses;

/// Streams that wait for the node or for one volume. Further ones are reset, and their primary tries again.
const STREAMS_QUEUED_MAX: usize = 64;

/// The properties of a volume that never change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Settings {
    /// The name of the PersistentVolume.
    volume: String,
    /// True if it is a `local` volume, which has a copy only while it moves. Its syncs do not wait for that copy.
    is_local: bool,
    hold_responses: bool,
}

/// The state of a PersistentVolume, as the watch shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
enum View {
    /// No control node has answered yet.
    Unknown,
    Live(Box<Record>),
    /// The volume is being deleted, with its data if `remove`.
    Deleted {
        remove: bool,
    },
    /// The cluster does not know the volume, as after a restore from a backup that is older. Its data stays.
    Orphaned,
}

/// The reason why a stream has ended.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Link(#[from] io::Error),
    #[error(transparent)]
    Data(#[from] CopyError),
    #[error("the copy has data that the primary lacks")]
    Objection,
}

/// The way to a volume's task.
struct Handle {
    view: watch::Sender<View>,
    streams: mpsc::Sender<VolumeStream>,
}

struct Drivers {
    storage: Arc<Storage>,
    fabric: Fabric,
    stop: Stop,
    /// By volume handle.
    handles: BTreeMap<String, Handle>,
    tasks: JoinSet<()>,
}

/// Runs the volumes that this node holds, until told to stop.
pub(crate) async fn run(storage: Arc<Storage>, fabric: Fabric, stop: Stop) {
    let mut volumes = storage.feed.watch_as::<PersistentVolume>("/api/v1/persistentvolumes", |volume| {
        volume.metadata.resource_version.as_deref()
    });
    #[expect(clippy::disallowed_methods, reason = "each stream is routed or refused at once")]
    let (accepted, mut streams) = mpsc::channel(STREAMS_QUEUED_MAX);
    let layout = storage.layout.clone();
    let saved = blocking(move || StateFile::all(&layout)).await.unwrap_or_else(|error| {
        storage.duties.note_loss("listing the replicated volumes on the disk", error);
        Vec::new()
    });
    fabric.accept_volumes(accepted);
    let mut listing = std::pin::pin!(aside::publish(&storage));
    let mut drivers = Drivers {
        storage: storage.clone(),
        fabric,
        stop: stop.clone(),
        handles: BTreeMap::new(),
        tasks: JoinSet::new(),
    };
    for (handle, settings) in saved {
        drivers.start(handle, settings, View::Unknown);
    }
    loop {
        tokio::select! {
            () = stop.stopped() => break,
            () = &mut listing => {}
            event = volumes.next() => drivers.observe(event),
            Some(stream) = streams.recv() => drivers.route(stream),
            Some(_) = drivers.tasks.join_next() => drivers.handles.retain(|_, handle| !handle.view.is_closed()),
        }
    }
    while drivers.tasks.join_next().await.is_some() {}
}

impl Drivers {
    fn observe(&mut self, event: Event<PersistentVolume>) {
        self.storage.replication.used.send_if_modified(|used| aside::note_use(used, &self.storage.node, &event));
        match event {
            Event::Restarted(list) => {
                let listed: Vec<_> = list.iter().filter_map(PersistentVolume::replication).collect();
                let gone = self.handles.iter().filter(|(name, _)| !listed.iter().any(|one| one.handle == *name));
                gone.for_each(|(_, handle)| handle.orphan());
                list.iter().for_each(|volume| self.apply(volume));
            }
            Event::Applied(volume) => self.apply(&volume),
            Event::Deleted(volume) => {
                volume.replication().and_then(|one| self.handles.get(one.handle)).into_iter().for_each(Handle::orphan);
            }
        }
    }

    fn apply(&mut self, volume: &PersistentVolume) {
        let Some(source) = volume.replication() else { return };
        let name = volume.metadata.name.clone().unwrap_or_default();
        let record = match Record::parse(source.record) {
            Ok(record) => record,
            Err(error) => return self.storage.duties.note_loss(&format!("reading the record of volume {name}"), error),
        };
        let node = &self.storage.node;
        let is_awaited = record.restore.as_ref().is_some_and(|restore| restore.awaited.contains(node));
        let is_needed = is_awaited || record.members.contains(node);
        // The data of any other node is set aside, and is not the volume that the user has deleted.
        let removal = source.removal.map(|remove| remove && record.members.contains(node));
        let view = removal.map_or(View::Live(Box::new(record)), |remove| View::Deleted { remove });
        match self.handles.get(source.handle).filter(|handle| !handle.view.is_closed()) {
            Some(handle) => _ = handle.view.send_replace(view),
            None if is_needed => {
                let is_local = source.is_local;
                let hold_responses = source.hold_responses;
                self.start(source.handle.to_owned(), Settings { volume: name, is_local, hold_responses }, view);
            }
            None => {}
        }
    }

    fn start(&mut self, handle: String, settings: Settings, view: View) {
        let Some(paths) = Paths::new(&self.storage.layout, &handle) else {
            let duty = format!("replicating volume {}", settings.volume);
            return self.storage.duties.note_loss(&duty, format_args!("its handle `{handle}` is invalid"));
        };
        let (view, views) = watch::channel(view);
        #[expect(clippy::disallowed_methods, reason = "one for each volume")]
        let (streams, queue) = mpsc::channel(STREAMS_QUEUED_MAX);
        let context = driver::Context::new(self.storage.clone(), self.fabric.clone(), handle.clone(), settings, paths);
        self.tasks.spawn(boxed(driver::run(context, views, queue, self.stop.clone())));
        self.handles.insert(handle, Handle { view, streams });
    }

    fn route(&self, stream: VolumeStream) {
        let peer = stream.peer.clone();
        let volume = stream.volume.clone();
        if self.handles.get(&volume).is_none_or(|handle| handle.streams.try_send(stream).is_err()) {
            tracing::debug!(%peer, volume, "refused data for a volume that this node does not hold");
        }
    }
}

impl Handle {
    fn orphan(&self) {
        self.view.send_modify(|view| {
            if !matches!(view, View::Deleted { .. }) {
                *view = View::Orphaned;
            }
        });
    }
}

/// Runs disk work on a thread. It completes even if the caller is cancelled.
async fn blocking<T: Send + 'static, E: From<io::Error> + Send + 'static>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, E> {
    dhow_tasks::spawn_blocking(work).await.map_err(io::Error::other)?
}
