//! API priority and fairness: decides which requests are served under overload.
//!
//! [`Flows`] assigns a request to a priority level and a flow, based on the stored FlowSchemas. [`Seats`] gives each
//! level its share of the concurrency limit and dispatches queued requests fairly across flows.

mod defaults;
mod seats;

pub use defaults::{objects as default_flows, refresh as refresh_default_flow};
pub use seats::{Entry, LevelSettings, Queuing, Seats};

use crate::access::user::{SERVICE_ACCOUNT_PREFIX, User};
use crate::audit::verb;
use crate::request::{RequestInfo, Target};
use crate::view::View;
use dhow_api::{Tree, meta};
use dhow_types::ColdSort;
use std::sync::Arc;

const FLOW_SCHEMAS: &str = "flowschemas.flowcontrol.apiserver.k8s.io";
const LEVELS: &str = "prioritylevelconfigurations.flowcontrol.apiserver.k8s.io";

/// What [`Flows`] are read from.
pub const FLOW_RESOURCES: [&str; 2] = [FLOW_SCHEMAS, LEVELS];

/// How requests are told apart.
#[derive(Debug)]
pub struct Flows {
    /// In the order in which they are asked.
    schemas: Vec<Schema>,
    levels: Vec<Level>,
}

/// A priority level.
#[derive(Debug)]
pub struct Level {
    pub name: String,
    pub uid: String,
    /// `None`: there is no limit.
    pub settings: Option<LevelSettings>,
}

#[derive(Debug)]
struct Schema {
    name: String,
    uid: Arc<str>,
    level: usize,
    distinguisher: Distinguisher,
    rules: Vec<Rule>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Distinguisher {
    Nothing,
    User,
    Namespace,
}

#[derive(Debug)]
struct Rule {
    subjects: Vec<Subject>,
    resources: Vec<ResourceRule>,
    paths: Vec<PathRule>,
}

#[derive(Debug)]
enum Subject {
    Group(String),
    User(String),
    /// What the name of the account's user is, or begins with.
    Account {
        name: String,
        is_whole: bool,
    },
}

#[derive(Debug)]
struct ResourceRule {
    verbs: Names,
    groups: Names,
    resources: Names,
    namespaces: Names,
    cluster_scope: bool,
}

#[derive(Debug)]
struct PathRule {
    verbs: Names,
    urls: Vec<String>,
}

/// Some names, or all.
#[derive(Debug)]
enum Names {
    All,
    These(Vec<String>),
}

impl Names {
    fn read(tree: &Tree, field: &str) -> Names {
        let names: Vec<String> = texts(tree, field);
        if names.iter().any(|name| name == "*") { Names::All } else { Names::These(names) }
    }

    fn has(&self, wanted: &str) -> bool {
        match self {
            Names::All => true,
            Names::These(names) => names.iter().any(|name| name == wanted),
        }
    }
}

fn texts(tree: &Tree, field: &str) -> Vec<String> {
    meta::strings(tree, field).map(str::to_owned).collect()
}

/// Where a request belongs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Class {
    /// The number of the priority level.
    pub level: usize,
    /// Tells the flow from others.
    pub flow: u64,
    /// The UID of the FlowSchema.
    pub schema: Arc<str>,
}

impl Flows {
    /// Reads the objects. What every cluster must have counts also where it is not there yet.
    pub fn read(view: &dyn View) -> Flows {
        let all = |resource: &str, kind: &str| {
            let mut trees: Vec<Tree> = view.list(resource).iter().map(|object| object.tree()).collect();
            for mandatory in defaults::mandatory().filter(|tree| meta::kind(tree) == kind) {
                if !trees.iter().any(|tree| meta::name(tree) == meta::name(&mandatory)) {
                    trees.push(mandatory);
                }
            }
            trees
        };
        let levels: Vec<Level> = all(LEVELS, "PriorityLevelConfiguration").iter().map(Level::read).collect();
        let schemas = all(FLOW_SCHEMAS, "FlowSchema");
        // One whose level is not there speaks of nothing.
        let mut schemas: Vec<(i64, Schema)> = schemas.iter().filter_map(|tree| Schema::read(tree, &levels)).collect();
        schemas.cold_sort_by(|one, other| (one.0, &one.1.name).cmp(&(other.0, &other.1.name)));
        Flows { schemas: schemas.into_iter().map(|(_, schema)| schema).collect(), levels }
    }

    pub fn levels(&self) -> &[Level] {
        &self.levels
    }

    /// Where a request belongs; the last of the schemas takes everything.
    pub fn classify(&self, user: &User, info: &RequestInfo) -> Option<Class> {
        let schema = self.schemas.iter().find(|schema| schema.rules.iter().any(|rule| rule.matches(user, info)))?;
        let distinguished = match (schema.distinguisher, &info.target) {
            (Distinguisher::User, _) => user.name.as_str(),
            (Distinguisher::Namespace, Target::Resource(request)) => request.scope(),
            _ => "",
        };
        let flow = hash(&[schema.name.as_str(), distinguished]);
        Some(Class { level: schema.level, flow, schema: schema.uid.clone() })
    }
}

/// FNV-1a, with a zero behind each part.
fn hash(parts: &[&str]) -> u64 {
    let bytes = parts.iter().flat_map(|part| part.bytes().chain([0]));
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3))
}

impl Level {
    fn read(tree: &Tree) -> Level {
        let limited = meta::at(tree, "spec.limited").filter(|_| meta::text(tree, "spec.type") == "Limited");
        let number = |tree: &Tree, path: &str| u32::try_from(meta::int(tree, path).unwrap_or(0)).unwrap_or(0);
        let settings = limited.map(|limited| LevelSettings {
            shares: number(limited, "nominalConcurrencyShares"),
            lendable_percent: number(limited, "lendablePercent"),
            borrowing_percent: meta::int(limited, "borrowingLimitPercent")
                .map(|_| number(limited, "borrowingLimitPercent")),
            queuing: meta::at(limited, "limitResponse.queuing").map(|queuing| Queuing {
                queues: number(queuing, "queues"),
                hand: number(queuing, "handSize"),
                length_max: number(queuing, "queueLengthLimit"),
            }),
        });
        Level { name: meta::name(tree).to_owned(), uid: meta::uid(tree).to_owned(), settings }
    }
}

impl Schema {
    fn read(tree: &Tree, levels: &[Level]) -> Option<(i64, Schema)> {
        let level = meta::text(tree, "spec.priorityLevelConfiguration.name");
        let level = levels.iter().position(|known| known.name == level)?;
        let distinguisher = match meta::text(tree, "spec.distinguisherMethod.type") {
            "ByUser" => Distinguisher::User,
            "ByNamespace" => Distinguisher::Namespace,
            _ => Distinguisher::Nothing,
        };
        let rules = meta::list(tree, "spec.rules").iter().map(Rule::read).collect();
        let name = meta::name(tree).to_owned();
        let uid = meta::uid(tree).into();
        Some((meta::int(tree, "spec.matchingPrecedence")?, Schema { name, uid, level, distinguisher, rules }))
    }
}

impl Rule {
    fn read(tree: &Tree) -> Rule {
        let resources = meta::list(tree, "resourceRules").iter().map(|rule| ResourceRule {
            verbs: Names::read(rule, "verbs"),
            groups: Names::read(rule, "apiGroups"),
            resources: Names::read(rule, "resources"),
            namespaces: Names::read(rule, "namespaces"),
            cluster_scope: meta::truth(rule, "clusterScope"),
        });
        let paths = meta::list(tree, "nonResourceRules").iter();
        let paths =
            paths.map(|rule| PathRule { verbs: Names::read(rule, "verbs"), urls: texts(rule, "nonResourceURLs") });
        Rule {
            subjects: meta::list(tree, "subjects").iter().filter_map(Subject::read).collect(),
            resources: resources.collect(),
            paths: paths.collect(),
        }
    }

    fn matches(&self, user: &User, info: &RequestInfo) -> bool {
        self.subjects.iter().any(|subject| subject.is(user))
            && match &info.target {
                Target::Resource(request) => self.resources.iter().any(|rule| {
                    let is_there = match request.scope() {
                        "" => rule.cluster_scope,
                        namespace => rule.namespaces.has(namespace),
                    };
                    let is_meant = |sub: &str| match sub {
                        "" => rule.resources.has(&request.resource),
                        sub => rule.resources.has(&format!("{}/{sub}", request.resource)),
                    };
                    is_there
                        && rule.verbs.has(info.verb.as_str())
                        && rule.groups.has(&request.group)
                        && (matches!(rule.resources, Names::All) || is_meant(&request.subresource))
                }),
                Target::Path(path) => self.paths.iter().any(|rule| {
                    let is_meant = |url: &String| {
                        let below = url.strip_suffix('*').unwrap_or(url);
                        let below = below.strip_suffix('/').unwrap_or(below);
                        url == "*" || url == path || path.strip_prefix(below).is_some_and(|rest| rest.starts_with('/'))
                    };
                    rule.verbs.has(verb(info)) && rule.urls.iter().any(is_meant)
                }),
            }
    }
}

impl Subject {
    fn read(tree: &Tree) -> Option<Subject> {
        Some(match meta::text(tree, "kind") {
            "Group" => Subject::Group(meta::text(tree, "group.name").to_owned()),
            "User" => Subject::User(meta::text(tree, "user.name").to_owned()),
            "ServiceAccount" => {
                let of_namespace = format!("{SERVICE_ACCOUNT_PREFIX}{}:", meta::text(tree, "serviceAccount.namespace"));
                match meta::text(tree, "serviceAccount.name") {
                    "*" => Subject::Account { name: of_namespace, is_whole: false },
                    name => Subject::Account { name: of_namespace + name, is_whole: true },
                }
            }
            _ => return None,
        })
    }

    fn is(&self, user: &User) -> bool {
        match self {
            Subject::Group(name) => name == "*" || user.is_in(name),
            Subject::User(name) => name == "*" || *name == user.name,
            Subject::Account { name, is_whole: true } => *name == user.name,
            Subject::Account { name, is_whole: false } => user.name.starts_with(name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::user::{MASTERS, NODES, SERVICE_ACCOUNTS};
    use crate::request::Query;
    use dhow_state::{Expect, HistoryMax, Key, Op, State, Txn};

    fn state(trees: impl Iterator<Item = Tree>) -> State {
        let mut state = State::new(HistoryMax::default());
        for (index, tree) in (1..).zip(trees) {
            let resource = if meta::kind(&tree) == "FlowSchema" { FLOW_SCHEMAS } else { LEVELS };
            let key = Key::new(resource, "", meta::name(&tree));
            let op = Op::Put { key, value: tree.to_string().into(), expect: Expect::Absent, expires: None };
            state.apply(index, &Txn::one(op)).unwrap();
        }
        state
    }

    #[test]
    fn requests_belong_where_upstream_puts_them() {
        let flows = Flows::read(&state(default_flows()));
        let user =
            |name: &str, groups: &[&str]| User::authenticated(name, groups.iter().map(|group| (*group).to_owned()));
        let node = user("system:node:n1", &[NODES]);
        let account = "system:serviceaccount:kube-system:a";
        for (user, method, path, want) in [
            (user("admin", &[MASTERS]), "GET", "/api/v1/pods", "exempt"),
            (node.clone(), "PUT", "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/n1", "node-high"),
            (node.clone(), "PATCH", "/api/v1/nodes/n1/status", "node-high"),
            (node, "GET", "/api/v1/pods", "system"),
            (
                user(account, &[SERVICE_ACCOUNTS]),
                "PUT",
                "/apis/coordination.k8s.io/v1/namespaces/x/leases/l",
                "leader-election",
            ),
            (user(account, &[SERVICE_ACCOUNTS]), "GET", "/api/v1/pods", "workload-high"),
            (user("system:serviceaccount:a:b", &[SERVICE_ACCOUNTS]), "GET", "/api/v1/pods", "workload-low"),
            (user("jane", &[]), "GET", "/api/v1/pods", "global-default"),
            (user("jane", &[]), "GET", "/apis", "global-default"),
            (User::anonymous(), "GET", "/livez/ping", "exempt"),
            (User::anonymous(), "GET", "/version", "global-default"),
        ] {
            let class = flows.classify(&user, &RequestInfo::parse(method, path, &Query::default())).unwrap();
            assert_eq!(flows.levels()[class.level].name, want, "{} {method} {path}", user.name);
        }
        let pods = RequestInfo::parse("GET", "/api/v1/pods", &Query::default());
        let flow = |name: &str| flows.classify(&user(name, &[]), &pods).unwrap().flow;
        assert!(flow("jane") != flow("joe") && flow("jane") == flow("jane"));
        let bare = Flows::read(&state(std::iter::empty()));
        let class = bare.classify(&user("jane", &[]), &pods).unwrap();
        assert_eq!(bare.levels()[class.level].name, "catch-all", "before anything is there");
    }
}
