//! The MQTT sessions that nodes have opened, and which of them are stranded.
//!
//! A node reports its sessions in [`SESSIONS`] on its Node. A controller moves them into a ConfigMap, the node's *record*,
//! which outlives the Node and keeps them out of the responses to its heartbeats. That controller also tells each Pod
//! that is being deleted, in [`DEPARTURE`], whether to leave its shared subscriptions.

use dhow_api::{Tree, meta};
use dhow_types::ColdSort as _;
use serde::{Deserialize, Serialize};

/// The annotation of a Node or a record with a list of [`Session`]s.
pub const SESSIONS: &str = "dhow.dev/mqtt-sessions";
/// The annotation of a Pod with a [`Departure`].
pub const DEPARTURE: &str = "dhow.dev/mqtt-departure";
/// The namespace of the records.
pub const RECORD_NAMESPACE: &str = "kube-system";
/// The name of a record is this and the name of its node.
pub const RECORD_PREFIX: &str = "mqtt-sessions.";
/// The size of a list, which holds about 300 sessions. Ended sessions are left out first, and then the oldest.
pub const BYTES_MAX: usize = 64 << 10;

/// A persistent session at a broker. It has neither the broker's address nor credentials.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    /// The client ID.
    pub id: String,
    pub namespace: String,
    /// The workload's kind in lower case, or `pod` for a Pod that keeps its name.
    pub kind: String,
    pub workload: String,
    pub container: String,
    pub state: State,
    /// The time at which the node last saved its subscriptions, in milliseconds since 1970.
    pub saved: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum State {
    /// It is a member of a shared subscription, so it takes messages away from other consumers.
    Shared,
    /// It has only subscriptions of its own.
    Own,
    /// It has no subscriptions, or only its own and the node has reported that no Pod uses them.
    Ended,
}

/// The fate of the session of a Pod that is being deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Departure {
    /// The next Pod starts only after this one. The session keeps the messages until then.
    Kept,
    /// Another Pod of the workload is ready.
    Replaced,
    /// No Pod will take its place.
    Removed,
}

impl Departure {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Kept => "kept",
            Self::Replaced => "replaced",
            Self::Removed => "removed",
        }
    }

    pub fn parse(text: &str) -> Option<Self> {
        [Self::Kept, Self::Replaced, Self::Removed].into_iter().find(|known| known.as_str() == text)
    }
}

impl Session {
    /// Whether a Pod belongs to its workload.
    pub fn is_of(&self, pod: &Tree) -> bool {
        if meta::namespace(pod) != self.namespace {
            return false;
        }
        if self.kind == "pod" {
            return meta::name(pod) == self.workload;
        }
        let owners = meta::list(pod, "metadata.ownerReferences");
        let Some(owner) = owners.iter().find(|owner| owner["controller"] == true) else { return false };
        let name = meta::text(owner, "name");
        // Deployments and CronJobs add one word to the names of the objects that they make.
        let is_made_by = name.rsplit_once('-').is_some_and(|(maker, _)| maker == self.workload);
        match meta::text(owner, "kind") {
            "ReplicaSet" => self.kind == "deployment" && (is_made_by || name == self.workload),
            "Job" if is_made_by => self.kind == "job",
            kind => kind.eq_ignore_ascii_case(&self.kind) && name == self.workload,
        }
    }

    /// The annotation of a record by which a user states that this session has been dealt with.
    pub fn cleared_annotation(&self) -> String {
        format!("dhow.dev/mqtt-cleared-{}", self.saved)
    }

    /// Whether it needs no report, according to the record that lists it.
    pub fn is_settled(&self, record: &Tree) -> bool {
        self.state == State::Ended || meta::annotation(record, &self.cleared_annotation()).is_some()
    }

    fn is_plain(&self) -> bool {
        let is_name = |name: &str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.@".contains(&byte));
        [&self.namespace, &self.kind, &self.workload, &self.container].into_iter().all(|name| is_name(name))
            && !self.id.contains(char::is_control)
    }
}

/// Whether a client ID has the name of this node, so that no Pod elsewhere resumes its session.
pub fn is_of_node(id: &str, node: &str) -> bool {
    id.split('@').next().and_then(|plain| plain.rsplit_once(':')).is_some_and(|(_, last)| last == node)
}

/// Returns the sessions that a Node or a record lists. A node wrote them for people to read, so only plain names count.
pub fn listed(object: &Tree) -> Vec<Session> {
    let all = meta::annotation(object, SESSIONS).and_then(|json| serde_json::from_str::<Vec<Session>>(json).ok());
    all.into_iter().flatten().filter(Session::is_plain).collect()
}

/// Returns the value of [`SESSIONS`], within [`BYTES_MAX`].
pub fn to_json(mut sessions: Vec<Session>) -> String {
    sessions.cold_sort_by_key(|it| (it.state == State::Ended, std::cmp::Reverse(it.saved), it.id.clone()));
    let mut room = BYTES_MAX - "[]".len();
    let fitting = sessions.iter().filter_map(|session| {
        let json = serde_json::to_string(session).expect("a session is serializable");
        room = room.checked_sub(json.len() + ",".len())?;
        Some(json)
    });
    format!("[{}]", fitting.collect::<Vec<_>>().join(","))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn session(kind: &str, state: State, saved: u64) -> Session {
        let [id, namespace, kind, workload, container] = ["i", "n", kind, "web", "c"].map(str::to_owned);
        Session { id, namespace, kind, workload, container, state, saved }
    }

    #[test]
    fn a_session_belongs_to_the_pods_of_its_workload() {
        for (kind, pod, owner_kind, owner, expected) in [
            ("deployment", "p", "ReplicaSet", "web-5d4", true),
            ("deployment", "p", "ReplicaSet", "web-2-5d4", false),
            ("deployment", "p", "DaemonSet", "web", false),
            ("daemonset", "p", "DaemonSet", "web", true),
            ("daemonset", "p", "DaemonSet", "web-2", false),
            ("job", "p", "Job", "web", true),
            ("job", "p", "Job", "web-29412345", true),
            ("pod", "web", "StatefulSet", "any", true),
            ("pod", "p", "StatefulSet", "web", false),
        ] {
            let owners = json!([{"kind": owner_kind, "name": owner, "controller": true}]);
            let pod = json!({"metadata": {"namespace": "n", "name": pod, "ownerReferences": owners}});
            assert_eq!(session(kind, State::Own, 0).is_of(&pod), expected, "{kind} and {pod}");
        }
        let ids = ["n:deployment:w:c:till", "n:deployment:w:c:till@1f", "n:w-0:c@1f", "till"];
        assert_eq!(ids.map(|id| is_of_node(id, "till")), [true, true, false, false]);
    }

    #[test]
    fn format_1_is_read_and_a_long_list_keeps_what_has_not_ended() {
        let text =
            r#"[{"id":"i","namespace":"n","kind":"pod","workload":"web","container":"c","state":"shared","saved":1}]"#;
        let read = |json: &str| listed(&json!({"metadata": {"annotations": {SESSIONS: json}}}));
        let shared = session("pod", State::Shared, 1);
        assert_eq!(read(text), std::slice::from_ref(&shared));
        assert_eq!(read(&text.replace("web", "web. Run `x`")), []);
        assert_eq!(read(&text.replace(r#""i""#, r#""\u001b""#)), []);
        let ended = (2..2000).map(|saved| session("pod", State::Ended, saved));
        let json = to_json(ended.chain([shared.clone()]).collect());
        assert!(json.len() <= BYTES_MAX);
        assert_eq!(read(&json)[..2], [shared, session("pod", State::Ended, 1999)]);
    }
}
