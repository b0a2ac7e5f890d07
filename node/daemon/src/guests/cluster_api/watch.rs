//! Watches objects for a guest, reconnecting as needed.

use std::borrow::Cow;

use dhow_client::{ClientError, refusal};
use dhow_engine::{ApiEvent, ApiFailure};
use dhow_types::{Backoff, Chain};
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::sync::mpsc;

use super::{Caller, failure, may_pass};

/// Delays before the watch is reopened. An event resets them.
const RETRY: Backoff = Backoff::from_ms(100, 10_000);

/// Why a connection ended.
#[derive(Debug)]
enum End {
    /// The server had to, or was lost: it is worth another try.
    Lost,
    /// The API refuses the watch.
    Refused(ApiFailure),
    /// Nobody listens any more.
    Unheard,
}

impl End {
    fn of(failure: ApiFailure) -> Self {
        if !may_pass(failure.code) {
            return Self::Refused(failure);
        }
        tracing::debug!(?failure, "a program's watch was interrupted");
        Self::Lost
    }
}

/// Relays events from the API server to one watch of a guest.
pub(super) struct WatchRelay {
    caller: Caller,
    /// Which objects are watched.
    path: String,
    events: mpsc::Sender<Result<ApiEvent, ApiFailure>>,
    place: Place,
    backoff: Backoff,
}

impl WatchRelay {
    pub(super) fn new(caller: Caller, path: String, events: mpsc::Sender<Result<ApiEvent, ApiFailure>>) -> Self {
        Self { caller, path, events, place: Place::default(), backoff: RETRY }
    }

    /// Tells what happens until the API refuses that; then tells why.
    pub(super) async fn run(mut self) {
        loop {
            match self.follow().await {
                Ok(()) | Err(End::Lost) => tokio::time::sleep(self.backoff.next_delay()).await,
                Err(End::Refused(failure)) => {
                    // The guest may have closed it meanwhile.
                    let _heard = self.events.send(Err(failure)).await;
                    return;
                }
                Err(End::Unheard) => return,
            }
        }
    }

    /// Follows the objects until the server ends the watch.
    async fn follow(&mut self) -> Result<(), End> {
        // A token may have ended since the last time.
        let client = self.caller.client().await.map_err(End::of)?;
        let path = format!("{}&{}", self.path, self.place.query());
        let mut lines = client.watch_lines(&path).await.map_err(|err| self.place.lose(err))?;
        if self.place == Place::Before {
            self.tell(ApiEvent::Restarted).await?;
        }
        while let Some(line) = lines.next().await.map_err(|err| self.place.lose(err))? {
            if let Some(event) = self.place.take(&line).map_err(|err| self.place.lose(err))? {
                self.tell(event).await?;
                self.backoff.reset();
            }
        }
        Ok(())
    }

    async fn tell(&self, event: ApiEvent) -> Result<(), End> {
        self.events.send(Ok(event)).await.map_err(|_| End::Unheard)
    }
}

/// Where a watch is in the history of its objects.
#[derive(Debug, Default, PartialEq)]
enum Place {
    /// The objects that are there have not all been told.
    #[default]
    Before,
    /// Everything up to this revision has been told.
    At(String),
}

impl Place {
    /// The parameters of a watch that goes on from here.
    fn query(&self) -> String {
        let from = match self {
            Self::Before => "sendInitialEvents=true&resourceVersionMatch=NotOlderThan",
            Self::At(revision) => &format!("resourceVersion={revision}"),
        };
        format!("watch=true&allowWatchBookmarks=true&{from}")
    }

    /// What a failure means for the watch. A server that does not know this place any more tells everything anew.
    fn lose(&mut self, err: ClientError) -> End {
        if err.is(410) {
            *self = Self::Before;
        }
        match &err {
            ClientError::Api(status) if status.code != 410 => End::of(failure(err)),
            _ => {
                tracing::debug!(err = %Chain(&err), "a program's watch was interrupted");
                End::Lost
            }
        }
    }

    /// Moves on by a line of the watch, and gives what the guest hears of it.
    fn take(&mut self, line: &[u8]) -> Result<Option<ApiEvent>, ClientError> {
        let unreadable = |source| ClientError::Json { server: "the API server".to_owned(), source };
        let Line { kind, object } = serde_json::from_slice(line).map_err(unreadable)?;
        let text = object.get();
        let Head { code, metadata } = serde_json::from_str(text).map_err(unreadable)?;
        let event = match &*kind {
            "ADDED" | "MODIFIED" => Some(ApiEvent::Applied(text.to_owned())),
            "DELETED" => Some(ApiEvent::Deleted(text.to_owned())),
            "BOOKMARK" if *self == Self::Before && metadata.ends_initial_events() => {
                *self = Self::At(String::new());
                Some(ApiEvent::Synced)
            }
            "ERROR" => return Err(refusal(code.unwrap_or(500), text.as_bytes())),
            _ => None,
        };
        // The objects that were there come in any order: none of their revisions is a place to go on from.
        if let (Self::At(revision), Some(now)) = (self, metadata.resource_version) {
            *revision = now;
        }
        Ok(event)
    }
}

#[derive(Deserialize)]
struct Line<'a> {
    #[serde(rename = "type", borrow)]
    kind: Cow<'a, str>,
    #[serde(borrow)]
    object: &'a RawValue,
}

/// What has to be known of an object, or of the `Status` in its place.
#[derive(Deserialize)]
struct Head {
    code: Option<u16>,
    #[serde(default)]
    metadata: Metadata,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    resource_version: Option<String>,
    annotations: Option<Annotations>,
}

impl Metadata {
    fn ends_initial_events(&self) -> bool {
        self.annotations.as_ref().is_some_and(|all| all.initial_end.is_some())
    }
}

#[derive(Deserialize)]
struct Annotations {
    #[serde(rename = "k8s.io/initial-events-end")]
    initial_end: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_watch_goes_on_from_where_everything_was_told() {
        const ANEW: &str = "&sendInitialEvents=true&resourceVersionMatch=NotOlderThan";
        let mut place = Place::default();
        let end = r#"{"k8s.io/initial-events-end": "true"}"#;
        for (kind, revision, annotations, told, from) in [
            ("ADDED", 7, "{}", "applied", ANEW),
            ("ADDED", 3, r#"{"a": "b"}"#, "applied", ANEW),
            ("BOOKMARK", 8, "null", "", ANEW),
            ("BOOKMARK", 9, end, "synced", "&resourceVersion=9"),
            ("MODIFIED", 10, end, "applied", "&resourceVersion=10"),
            ("DELETED", 11, "{}", "deleted", "&resourceVersion=11"),
            ("BOOKMARK", 20, "null", "", "&resourceVersion=20"),
            ("OTHER", 21, "null", "", "&resourceVersion=21"),
        ] {
            let object = format!(
                r#"{{"metadata": {{"resourceVersion": "{revision}", "annotations": {annotations}}}, "a": "ä"}}"#
            );
            let found = place.take(format!(r#"{{"type": "{kind}", "object": {object}}}"#).as_bytes()).unwrap();
            let expected = match told {
                "applied" => Some(ApiEvent::Applied(object)),
                "deleted" => Some(ApiEvent::Deleted(object)),
                "synced" => Some(ApiEvent::Synced),
                _ => None,
            };
            assert_eq!((found, place.query()), (expected, format!("watch=true&allowWatchBookmarks=true{from}")));
        }
    }

    #[test]
    fn a_lost_place_begins_anew_and_a_refusal_ends_the_watch() {
        for (line, place, refused) in [
            (r#"{"type": "ERROR", "object": {"kind": "Status", "code": 410, "metadata": {}}}"#, Place::Before, false),
            (r#"{"type": "ERROR", "object": {"kind": "Status", "code": 500}}"#, Place::At("7".to_owned()), false),
            (r#"{"type": "ERROR", "object": {"kind": "Status", "code": 403}}"#, Place::At("7".to_owned()), true),
            ("{", Place::At("7".to_owned()), false),
        ] {
            let mut at = Place::At("7".to_owned());
            let err = at.take(line.as_bytes()).unwrap_err();
            assert_eq!((matches!(at.lose(err), End::Refused(_)), at), (refused, place), "{line}");
        }
    }
}
