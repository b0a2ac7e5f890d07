//! The identity of this control node (`member.json`), and the records of members in the replicated state.

use crate::error::ServerError;
use crate::pki::{self, MemberNames};
use crate::store::CLUSTERS;
use bytes::Bytes;
use dhow_gate::write::{ServiceRanges, claims};
use dhow_pki::{KeyId, San};
use dhow_state::{Expect, Key, Object, Op, State};
use dhow_types::ColdSort;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::fmt;
use std::net::SocketAddr;
use std::path::Path;
use std::str::FromStr;
use std::sync::Arc;

/// The number of the member that a cluster begins with.
pub(crate) const FOUNDER: u64 = 1;
/// The start of the names of the ConfigMaps in `kube-system` that hold the options of control nodes.
pub const OPTIONS_PREFIX: &str = "dhow-options.";

/// The resource under which members are kept. No kind has it: they are read and changed under `/dhow/v1/members`.
pub(crate) const MEMBERS: &str = dhow_gate::authorize::MEMBERS;

/// The format of the file while the cluster has its founding CA.
const VERSION: u32 = 1;

/// The format after a rotation of the CA, and the newest that this release reads. The fields are the same; the number
/// stops earlier releases, which would trust the founding CA again.
const ROTATED_VERSION: u32 = 2;

const FILE: &str = "member.json";
/// The mirror of the file. It is moved away first, because it would bring the file back.
pub(crate) const MIRROR: &str = "member.json.copy";

/// Tells clusters apart. Its CA does not: a backup that is restored somewhere else has the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClusterId(pub(crate) [u8; 16]);

impl ClusterId {
    pub(crate) fn random() -> Result<ClusterId, ServerError> {
        let mut id = [0; 16];
        getrandom::fill(&mut id)
            .map_err(|error| ServerError::Refused(format!("generating random numbers: {error}")))?;
        Ok(ClusterId(id))
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl FromStr for ClusterId {
    type Err = String;

    fn from_str(text: &str) -> Result<ClusterId, String> {
        let number = u128::from_str_radix(text, 16).map_err(|_| format!("invalid cluster ID `{text}`"))?;
        if text.len() == 32 { Ok(ClusterId(number.to_be_bytes())) } else { Err(format!("invalid cluster ID `{text}`")) }
    }
}

/// One control node, as all know it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Member {
    /// Its number in consensus; never given twice.
    pub(crate) id: u64,
    pub(crate) name: String,
    /// Where its API listens, over TCP and UDP.
    pub(crate) address: SocketAddr,
    /// It votes and holds the tail of the log, but no objects.
    #[serde(default)]
    pub(crate) witness: bool,
    /// The version that it runs. A witness cannot update its record, which keeps the version that it joined with.
    #[serde(default)]
    pub(crate) version: String,
    /// The commit of its build, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) commit: Option<String>,
    /// The additional names of its API server. The others put them into a witness's certificate, and keep them out of
    /// those of nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) names: Vec<String>,
    /// Its machine's hostname, if that is a name of its API server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) host: Option<String>,
    /// The key of its certificate. Earlier releases recorded none.
    #[serde(default, skip_serializing_if = "Option::is_none", rename = "key")]
    pub(crate) key_id: Option<KeyId>,
}

impl Member {
    /// A member that stores objects and runs this version.
    pub(crate) fn new(id: u64, name: &str, address: SocketAddr) -> Member {
        let name = name.to_owned();
        let version = env!("CARGO_PKG_VERSION").to_owned();
        let commit = dhow_metrics::process::commit().map(str::to_owned);
        Member { id, name, address, witness: false, version, commit, names: Vec::new(), host: None, key_id: None }
    }

    /// `https://ip:port`
    pub(crate) fn url(&self) -> String {
        format!("https://{}", self.address)
    }

    pub(crate) fn key(&self) -> Key {
        key_of(self.id)
    }

    /// What its certificate is made for, if another member makes it.
    pub(crate) fn names(&self, services: &ServiceRanges) -> Vec<San> {
        let further = self.names.iter().filter_map(|name| pki::read_san(name).ok()).collect();
        MemberNames::of(self.address, services).further(further).now()
    }

    fn value(&self) -> Bytes {
        json!({"metadata": {"name": self.id.to_string()}, "spec": self}).to_string().into()
    }

    pub(crate) fn put(&self, expect: Expect) -> Op {
        Op::Put { key: self.key(), value: self.value(), expect, expires: None }
    }

    /// The names of what no other member may have.
    pub(crate) fn claims(&self) -> [String; 2] {
        [format!("member-name-{}", self.name), format!("member-address-{}", self.address)]
    }

    /// Takes what no other member may have.
    pub(crate) fn claim(&self) -> Vec<Op> {
        self.claims().iter().map(|what| claims::claim(what, &self.id.to_string())).collect()
    }
}

fn key_of(id: u64) -> Key {
    Key::new(MEMBERS, "", id.to_string())
}

/// A record that [`Member::put`] wrote; `None` for one of a version that says it otherwise.
pub(crate) fn read(object: &Object) -> Option<Member> {
    serde_json::from_value(object.tree().get("spec")?.clone()).ok()
}

/// All members, by number.
pub(crate) fn all(state: &State) -> Vec<Member> {
    let mut members: Vec<Member> = state.list(MEMBERS, None).filter_map(|object| read(object)).collect();
    members.cold_sort_by_key(|member| member.id);
    members
}

/// The member that is called so, or has this number.
pub(crate) fn find<'a>(members: &'a [Member], name_or_id: &str) -> Option<&'a Member> {
    let by_name = members.iter().find(|member| member.name == name_or_id);
    by_name.or_else(|| members.iter().find(|member| member.id.to_string() == name_or_id))
}

/// What the cluster as a whole has. It is in the state so that a backup holds it: a restored cluster that had another
/// CA would not be believed by any node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Cluster {
    pub(crate) id: String,
    pub(crate) ca_cert: String,
    pub(crate) ca_key: String,
    /// The number of the second member. Later ones are counted in a record of their own: whatever is written goes
    /// through the log, of which a witness holds the end, and the key that is here is not for it.
    pub(crate) next_member: u64,
    /// Zero until the cluster is restored or recovered; then the time of that, so that the latest restore has the highest.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) generation: u64,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl Cluster {
    fn key() -> Key {
        Key::new(CLUSTERS, "", "cluster")
    }

    pub(crate) fn of(state: &State) -> Option<(Cluster, Arc<Object>)> {
        let object = state.get(&Cluster::key())?.clone();
        Some((serde_json::from_value(object.tree().get("spec")?.clone()).ok()?, object))
    }

    pub(crate) fn put(&self, expect: Expect) -> Op {
        let value = json!({"metadata": {"name": "cluster"}, "spec": self}).to_string().into();
        Op::Put { key: Cluster::key(), value, expect, expires: None }
    }
}

fn counter() -> Key {
    Key::new(CLUSTERS, "", "members")
}

/// The number that the next member gets, and what [`put_next`] must find.
pub(crate) fn next(state: &State) -> (u64, Expect) {
    let first = Cluster::of(state).map_or(0, |(cluster, _)| cluster.next_member);
    match state.get(&counter()) {
        Some(object) => {
            (object.tree()["spec"]["nextMember"].as_u64().unwrap_or(0).max(first), Expect::At(object.revision))
        }
        None => (first, Expect::Absent),
    }
}

/// The IDs that were given out and have no record any more. An ID is never given out again.
pub(crate) fn removed(state: &State) -> Vec<u64> {
    (FOUNDER..next(state).0).filter(|id| state.get(&key_of(*id)).is_none()).collect()
}

/// Writes down the number that the next member gets.
pub(crate) fn put_next(next: u64, expect: Expect) -> Op {
    let value = json!({"metadata": {"name": "members"}, "spec": {"nextMember": next}}).to_string().into();
    Op::Put { key: counter(), value, expect, expires: None }
}

/// What a data directory says of the member that it belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MemberFile {
    version: u32,
    pub(crate) cluster: String,
    pub(crate) id: u64,
    pub(crate) name: String,
    #[serde(default)]
    pub(crate) witness: bool,
    /// The store has not been opened yet: until then it may be missing.
    #[serde(default)]
    pub(crate) fresh: bool,
    /// The cluster's generation; see [`Cluster::generation`].
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) generation: u64,
    /// All members as they were last known: where a member that was away looks for the others.
    pub(crate) members: Vec<Member>,
}

impl MemberFile {
    pub(crate) fn new(cluster: ClusterId, me: &Member, members: Vec<Member>) -> MemberFile {
        MemberFile {
            version: VERSION,
            cluster: cluster.to_string(),
            id: me.id,
            name: me.name.clone(),
            witness: me.witness,
            fresh: true,
            generation: 0,
            members,
        }
    }

    /// The file of a data directory, if it has one.
    pub(crate) fn load(dir: &Path) -> Result<Option<MemberFile>, ServerError> {
        let path = dir.join(FILE);
        let is_valid = |bytes: &[u8]| {
            let version = serde_json::from_slice::<serde_json::Value>(bytes).ok().and_then(|it| it["version"].as_u64());
            version > Some(ROTATED_VERSION.into()) || serde_json::from_slice::<MemberFile>(bytes).is_ok()
        };
        let Some(text) = pki::read_mirrored(&path, is_valid)? else { return Ok(None) };
        let damaged = |error: serde_json::Error| ServerError::Member { path: path.clone(), why: error.to_string() };
        let tree: serde_json::Value = serde_json::from_str(&text).map_err(damaged)?;
        // A newer version may have other fields: its number is looked at before anything else.
        let found = tree["version"].as_u64().unwrap_or(0);
        if found > u64::from(ROTATED_VERSION) {
            return Err(ServerError::Newer { path, found, known: ROTATED_VERSION });
        }
        serde_json::from_value(tree).map(Some).map_err(damaged)
    }

    /// Saves the file in the format that marks a rotated CA, unless it has that already.
    pub(crate) fn mark_rotated(&mut self, dir: &Path) -> Result<(), ServerError> {
        if self.version < ROTATED_VERSION {
            MemberFile { version: ROTATED_VERSION, ..self.clone() }.save(dir)?;
            self.version = ROTATED_VERSION;
        }
        Ok(())
    }

    pub(crate) fn save(&self, dir: &Path) -> Result<(), ServerError> {
        let text = serde_json::to_string_pretty(self).expect("the member file is serializable");
        pki::write_mirrored(&dir.join(FILE), &text)
    }

    pub(crate) fn cluster(&self, dir: &Path) -> Result<ClusterId, ServerError> {
        self.cluster.parse().map_err(|why| ServerError::Member { path: dir.join(FILE), why })
    }
}

/// The file that marks a data directory whose cluster was replaced. It holds the URL of the replacement.
pub(crate) const SUPERSEDED: &str = "superseded";

/// The URL of the restored or recovered cluster that has replaced this directory's, if one has.
pub(crate) fn superseded_by(dir: &Path) -> Option<String> {
    std::fs::read_to_string(dir.join(SUPERSEDED)).ok().map(|url| url.trim().to_owned())
}

/// What there is to do for a member that was removed.
pub(crate) const AFTER_REMOVAL: &str = "remove or move its data directory, then start it with `--join` to rejoin";

/// What may name a member: as a node, for it may be both.
pub(crate) fn check_name(name: &str) -> Result<(), String> {
    match dhow_api::validate::dns1123_subdomain(name).first() {
        Some(why) => Err(format!("invalid control node name `{name}`: {why}")),
        None if name.bytes().all(|byte| byte.is_ascii_digit()) => {
            Err(format!("invalid control node name `{name}`: it could be mistaken for a member ID"))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64) -> Member {
        let address = format!("192.0.2.{id}:6443").parse().unwrap();
        Member::new(id, &format!("m{id}"), address)
    }

    #[test]
    fn a_data_directory_remembers_its_member_and_refuses_a_newer_versions() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(MemberFile::load(dir.path()).unwrap(), None);
        let cluster = ClusterId::random().unwrap();
        let file = MemberFile::new(cluster, &member(2), vec![member(1), member(2)]);
        file.save(dir.path()).unwrap();
        let kept = MemberFile::load(dir.path()).unwrap().unwrap();
        assert_eq!((&kept, kept.cluster(dir.path()).unwrap()), (&file, cluster));
        for (text, want) in [
            (
                r#"{"version": 3, "members": "in another form"}"#,
                "has format 3, but this version reads format 2: run a newer dhow",
            ),
            ("{", "is damaged: EOF while parsing"),
            (r#"{"version": 1}"#, "is damaged: missing field `cluster`"),
        ] {
            dhow_files::mirrored::remove(&dir.path().join(FILE)).unwrap();
            std::fs::write(dir.path().join(FILE), text).unwrap();
            let error = MemberFile::load(dir.path()).unwrap_err().to_string();
            assert!(error.contains(want), "{error}");
        }
    }

    #[test]
    fn members_are_found_by_name_and_number() {
        let members = [member(1), member(12)];
        assert_eq!(find(&members, "m12").map(|member| member.id), Some(12));
        assert_eq!(find(&members, "12").map(|member| member.id), Some(12));
        assert_eq!(find(&members, "m2"), None);
        for (name, good) in [("alpha", true), ("a.b", true), ("A", false), ("7", false), ("", false), ("7a", true)] {
            assert_eq!(check_name(name).is_ok(), good, "{name}");
        }
        assert_eq!("00ff".parse::<ClusterId>().ok(), None);
    }
}
