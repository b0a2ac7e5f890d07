//! Handles WATCH: sends the current state if the client requests it, then every change.

use crate::access::fairness::retry_later;
use crate::admission::{Admission, versions};
use crate::api::peers::PeerView;
use crate::api::read::{in_meta_version, include};
use crate::api::watch_socket::Socket;
use crate::clock::{now, seed};
use crate::protocol::request::Call;
use crate::protocol::response::{self, ApiResponse};
use bytes::{BufMut, Bytes, BytesMut};
use dhow_api::kinds::Kind;
use dhow_api::status::ApiError;
use dhow_api::table::{self, Include};
use dhow_api::{Tree, protobuf};
use dhow_gate::User;
use dhow_gate::access::node::may_show_secret;
use dhow_gate::list::Page;
use dhow_gate::media::{Accepted, Encoding, Endpoint, Shape};
use dhow_gate::options::{self, At, ListOptions, Selection};
use dhow_gate::user::MASTERS;
use dhow_gate::watch::{EventType, Shown};
use dhow_state::Object;
use dhow_store::{Filter, From, Watch, WatchItem};
use dhow_tasks::{Share, Shares, Stop};
use dhow_types::Revision;
use futures_util::StreamExt;
use serde_json::json;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How often a client that takes bookmarks gets one: often enough that it can resume although nothing of its own has
/// happened, as in Kubernetes. A node gets only those that the store asks for before its history moves on: on all the
/// watches of an agent, the others would cost about 150 MB a month.
const BOOKMARK_EVERY: Duration = Duration::from_secs(60);
/// A watch without a time of its own ends after this and up to as much again, so that not all come back at once.
const TIMEOUT_MIN_S: u64 = 1800;
/// The longest time that a client may name, a year: what is more is for ever to it, and no sum with it overflows.
const TIMEOUT_MAX_S: u64 = 365 * 24 * 3600;
/// How many bytes of events are put into one piece of the body.
const PIECE_BYTES: usize = 64 << 10;

pub(crate) async fn watch(call: &Call<'_, Admission>, socket: Option<Socket<'_>>) -> Result<ApiResponse, ApiError> {
    let outage = call.state.store.health.outage.subscribe();
    if let Some(why) = &*outage.borrow() {
        return Err(ApiError::unavailable(why.clone()));
    }
    let place = take_place(&call.state.store.watches, call.user)?;
    let accepted = call.accepted(Endpoint::Watch)?;
    let options = options::watch_options(call.kind, call.query, &call.target.name)?;
    let namespace = Some(call.target.namespace.as_str()).filter(|namespace| !namespace.is_empty());
    let show = Show { kind: call.kind.clone(), accepted, include: include(call.query), told_columns: false };
    let mut initial = if options.starts_with_state() {
        call.state.store.catch_up(options.at).await?;
        Some(initial_state(call, namespace, &options.selection, options.at).await?)
    } else {
        None
    };
    let peers = PeerView::of(call);
    if let (Some(peers), Some(page)) = (&peers, &mut initial) {
        peers.trim(&mut page.items);
    }
    let after = match (&initial, options.at) {
        (Some(page), _) => page.revision,
        // This member may not have come as far: then nothing is shown until it is farther.
        (None, At::NotOlderThan(revision) | At::Exact(revision)) => revision,
        (None, At::Newest | At::Any) => call.state.store.replica.state().revision(),
    };
    let mut filter = Filter::new(call.kind.stored().resource(), namespace);
    filter.node = options.selection.node.as_deref().map(Arc::from);
    let watch = match call.state.store.replica.watch(filter, From::After(after)) {
        Ok(watch) => watch,
        Err(compacted) => {
            let error = ApiError::too_old(compacted.asked.0, compacted.oldest.0);
            let line = show.line(EventType::Error, &error.to_tree());
            return respond(socket, accepted.encoding, futures_util::stream::iter([line]));
        }
    };
    let timeout_s = match options.timeout_s.filter(|seconds| *seconds > 0) {
        Some(seconds) => seconds.min(TIMEOUT_MAX_S),
        None => TIMEOUT_MIN_S + seed()? % TIMEOUT_MIN_S,
    };
    let stream = Stream {
        admission: call.state.clone(),
        secrets_of: (call.user.node().is_some() && call.kind.resource() == "secrets").then(|| call.user.clone()),
        peers,
        watch,
        show,
        // A message holds one event.
        piece_bytes: if socket.is_some() { 1 } else { PIECE_BYTES },
        initial: initial.as_ref().map(|page| page.items.iter().cloned().collect()).unwrap_or_default(),
        initial_end: (initial.is_some() && options.marks_end_of_state()).then_some(after),
        selection: options.selection,
        after,
        pending: VecDeque::new(),
        end: Instant::now() + Duration::from_secs(timeout_s),
        takes_bookmarks: options.bookmarks,
        next_bookmark: (options.bookmarks && call.user.node().is_none()).then(|| Instant::now() + BOOKMARK_EVERY),
        phase: Phase::Open,
        stop: call.state.store.stop.clone(),
        outage,
        _place: place,
        _counted: call.state.store.health.count_watch(),
    };
    let pieces =
        futures_util::stream::unfold(
            stream,
            |mut stream| async move { stream.next().await.map(|piece| (piece, stream)) },
        );
    respond(socket, accepted.encoding, pieces)
}

/// Takes a place of the caller's share. Administrators need none, so that they can watch a full server.
fn take_place(watches: &Shares, user: &User) -> Result<Option<Share>, ApiError> {
    if user.is_in(MASTERS) {
        return Ok(None);
    }
    watches.take(user.tenant()).map(Some).ok_or_else(|| retry_later(watches.refusal(user.tenant(), "open watches")))
}

fn respond(
    socket: Option<Socket<'_>>,
    encoding: Encoding,
    pieces: impl futures_util::Stream<Item = Bytes> + Send + 'static,
) -> Result<ApiResponse, ApiError> {
    match socket {
        Some(socket) => socket.serve(encoding, pieces),
        None => Ok(response::new(200, encoding.stream_type(), response::streamed(pieces.map(Ok)))),
    }
}

async fn initial_state(
    call: &Call<'_, Admission>,
    namespace: Option<&str>,
    selection: &Selection,
    at: At,
) -> Result<Page, ApiError> {
    let options = ListOptions { selection: selection.clone(), at, limit: 0, resume: None };
    versions::list(call.state, call.kind, namespace, &options).await.map_err(|error| error.error)
}

/// One client's watch. It is the body of its answer: it works when the client reads, and is gone when the client is.
struct Stream {
    admission: Arc<Admission>,
    /// The user, if a node watches Secrets: each change is authorized again.
    secrets_of: Option<User>,
    peers: Option<PeerView>,
    watch: Watch,
    show: Show,
    /// A piece gets no further event once it has this size.
    piece_bytes: usize,
    /// Objects of the initial state that have not been shown yet.
    initial: VecDeque<Arc<Object>>,
    /// The bookmark that ends the initial state.
    initial_end: Option<Revision>,
    selection: Selection,
    /// Changes up to here are known to the client.
    after: Revision,
    pending: VecDeque<Arc<dhow_state::Change>>,
    end: Instant,
    takes_bookmarks: bool,
    /// When the next periodic bookmark is due, if the client gets any.
    next_bookmark: Option<Instant>,
    phase: Phase,
    stop: Stop,
    outage: tokio::sync::watch::Receiver<Option<String>>,
    _place: Option<Share>,
    _counted: Arc<()>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Open,
    /// One more item is given, so that the client resumes from a revision that is still known: a change or a bookmark.
    Ending,
    Ended,
}

impl Stream {
    /// The next piece of the body; `None` ends it.
    async fn next(&mut self) -> Option<Bytes> {
        let mut piece = BytesMut::new();
        loop {
            self.fill(&mut piece).await;
            if !piece.is_empty() {
                return Some(piece.freeze());
            }
            if self.phase == Phase::Ended {
                return None;
            }
            let is_open = self.phase == Phase::Open;
            let bookmark_at = self.next_bookmark.unwrap_or(self.end);
            let item = tokio::select! {
                () = self.stop.stopped(), if is_open => {
                    self.end();
                    continue;
                }
                // The client would wait for changes that do not arrive here. It resumes at another member.
                _ = self.outage.changed() => return None,
                () = tokio::time::sleep_until(self.end), if is_open => {
                    self.end();
                    continue;
                }
                () = tokio::time::sleep_until(bookmark_at), if is_open && self.next_bookmark.is_some() => {
                    self.watch.request_progress();
                    // Until the answer comes, which sets it anew.
                    self.next_bookmark = Some(Instant::now() + BOOKMARK_EVERY);
                    continue;
                }
                item = self.watch.next() => item,
            };
            if !is_open {
                self.phase = Phase::Ended;
            }
            match item {
                Some(WatchItem::Changes(changes)) => self.pending.extend(changes),
                Some(WatchItem::Progress(revision)) if self.takes_bookmarks => {
                    self.next_bookmark = self.next_bookmark.map(|_| Instant::now() + BOOKMARK_EVERY);
                    return Some(self.show.bookmark(revision.max(self.after), false));
                }
                Some(WatchItem::Progress(_)) => {}
                // The client was too slow; it resumes from the last revision that it has seen.
                Some(WatchItem::Lagged) | None => return None,
            }
        }
    }

    fn may_show(&self, object: &Object) -> bool {
        self.secrets_of.as_ref().is_none_or(|user| may_show_secret(user, object, &self.admission.store.view()))
    }

    /// Begins to end the watch.
    fn end(&mut self) {
        self.phase = if self.takes_bookmarks { Phase::Ending } else { Phase::Ended };
        self.watch.request_progress();
    }

    /// Appends events until the piece is full or none waits.
    async fn fill(&mut self, piece: &mut BytesMut) {
        while piece.len() < self.piece_bytes {
            let Some(object) = self.initial.pop_front() else { break };
            self.show.put(piece, EventType::Added, &Shown::Stored(object));
        }
        if piece.len() >= self.piece_bytes {
            return;
        }
        if let Some(revision) = self.initial_end.take() {
            piece.put(self.show.bookmark(revision, true));
        }
        while piece.len() < self.piece_bytes {
            let Some(change) = self.pending.pop_front() else { break };
            if change.revision <= self.after {
                continue;
            }
            match versions::event(&self.admission, &self.show.kind, &self.selection, &change).await {
                Ok(None) => {}
                Ok(Some(_)) if !self.may_show(&change.last) => {
                    // To the node the Secret is gone.
                    let name = &*change.key.name;
                    let namespace = &*change.key.namespace;
                    let meta =
                        json!({"name": name, "namespace": namespace, "resourceVersion": change.revision.to_string()});
                    let gone = self.show.shaped(json!({"apiVersion": "v1", "kind": "Secret", "metadata": meta}));
                    piece.put(self.show.line(EventType::Deleted, &gone));
                }
                Ok(Some((ty, shown))) => {
                    let shown = match &self.peers {
                        Some(peers) => peers.show(&change, ty, shown),
                        None => Some(shown),
                    };
                    if let Some(shown) = shown {
                        self.show.put(piece, ty, &shown);
                    }
                }
                Err(error) => {
                    piece.put(self.show.line(EventType::Error, &error.to_tree()));
                    self.phase = Phase::Ended;
                    return self.pending.clear();
                }
            }
        }
    }
}

/// How one client sees objects.
struct Show {
    kind: Kind,
    accepted: Accepted,
    include: Include,
    told_columns: bool,
}

impl Show {
    /// Appends one event. A stored object's bytes are the ones that all watchers share.
    fn put(&mut self, piece: &mut BytesMut, ty: EventType, shown: &Shown) {
        match (self.accepted, shown) {
            (Accepted { encoding: Encoding::Protobuf, shape: Shape::Object, .. }, Shown::Stored(object)) => {
                return piece.put(frame(ty, response::protobuf_of(&self.kind, object)));
            }
            (Accepted { shape: Shape::Object, .. }, Shown::Stored(object)) => {
                return put_line(piece, ty, &response::text_of(&self.kind, object));
            }
            (Accepted { encoding: Encoding::Json, shape: Shape::Object, .. }, Shown::Left { old, revision })
                if self.kind.is_as_stored(old.revision) =>
            {
                return put_line(piece, ty, &old.json_at(*revision));
            }
            _ => {}
        }
        let tree = self.shaped(shown.tree());
        piece.put(self.line(ty, &tree));
    }

    fn shaped(&mut self, mut tree: Tree) -> Tree {
        match self.accepted.shape {
            Shape::Object | Shape::Discovery(_) => {
                self.kind.from_stored(&mut tree);
                tree
            }
            Shape::Metadata => in_meta_version(self.accepted, table::partial_metadata(&tree)),
            Shape::Table => {
                if self.kind.is_custom() {
                    self.kind.from_stored(&mut tree);
                }
                self.table(&tree, self.include)
            }
        }
    }

    fn table(&mut self, tree: &Tree, include: Include) -> Tree {
        let meta = json!({"resourceVersion": dhow_api::meta::resource_version(tree)});
        // The columns are told once, with the first event.
        let first = !std::mem::replace(&mut self.told_columns, true);
        in_meta_version(self.accepted, table::table(&self.kind, &[tree], &meta, include, now(), first))
    }

    fn bookmark(&mut self, revision: Revision, ends_initial: bool) -> Bytes {
        let mut meta = json!({"resourceVersion": revision.to_string()});
        if ends_initial {
            meta["annotations"] = json!({"k8s.io/initial-events-end": "true"});
        }
        let object = json!({"kind": self.kind.kind(), "apiVersion": self.kind.api_version(), "metadata": meta});
        let tree = match self.accepted.shape {
            Shape::Object | Shape::Discovery(_) => object,
            Shape::Metadata => self.shaped(object),
            // Clients look for the annotation in the object of the row.
            Shape::Table if ends_initial && self.include == Include::None => self.table(&object, Include::Metadata),
            Shape::Table => self.table(&object, self.include),
        };
        self.line(EventType::Bookmark, &tree)
    }

    fn line(&self, ty: EventType, tree: &Tree) -> Bytes {
        if self.accepted.encoding == Encoding::Protobuf {
            return frame(ty, protobuf::from_tree(tree).map_err(|error| ApiError::internal(error.to_string())));
        }
        let mut line = BytesMut::new();
        put_line(&mut line, ty, tree.to_string().as_bytes());
        line.freeze()
    }
}

/// An event in protobuf. Every stored object has such a form; if one had none, its watcher would hear of that.
fn frame(ty: EventType, body: Result<Vec<u8>, ApiError>) -> Bytes {
    let (ty, body) = match body {
        Ok(body) => (ty, body),
        Err(error) => (EventType::Error, protobuf::from_tree(&error.to_tree()).unwrap_or_default()),
    };
    let mut frame = Vec::with_capacity(body.len() + 32);
    protobuf::put_event(&mut frame, ty.as_str(), &body);
    frame.into()
}

fn put_line(piece: &mut BytesMut, ty: EventType, object: &[u8]) {
    piece.reserve(object.len() + 40);
    piece.put_slice(b"{\"type\":\"");
    piece.put_slice(ty.as_str().as_bytes());
    piece.put_slice(b"\",\"object\":");
    piece.put_slice(object);
    piece.put_slice(b"}\n");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_accounts_of_a_namespace_share_a_limit_of_watches() {
        let watches = Shares::capped(8, 1);
        let open = |namespace: &str, name: &str| take_place(&watches, &User::service_account(namespace, name));
        let first = open("noisy", "one").unwrap();
        assert_eq!(open("noisy", "two").unwrap_err().code, 429);
        assert!(open("quiet", "one").is_ok());
        drop(first);
        assert!(open("noisy", "two").is_ok());
    }
}
