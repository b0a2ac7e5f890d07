//! The result of a diagnosis. Its JSON form is a public interface, described in `docs/reference/status.md`.

use crate::kinds::KINDS;
use crate::snapshot::message;
use crate::text::{line, quoted, sentence, some};
use dhow_api::{Tree, meta};
use dhow_controllers::NodeCapacity;
use dhow_health::Health;
use dhow_health::work::{Judge, Outcomes};
use dhow_types::Time;
use serde::{Serialize, Serializer};
use std::collections::BTreeSet;
use std::fmt;

/// Lines of evidence for one problem. Further ones are dropped.
const EVIDENCE_MAX: usize = 8;

#[derive(Clone, Debug, Serialize)]
pub struct Report {
    pub verdict: Verdict,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// Errors come first.
    pub problems: Vec<Problem>,
    /// Expected states, which are no alarm.
    pub notes: Vec<Problem>,
    pub unchecked: Vec<Unchecked>,
    /// True if neither Pods nor Nodes could be read, so that the absence of problems means nothing.
    #[serde(skip)]
    pub is_blind: bool,
    pub totals: Totals,
    /// Empty unless the Pods of all namespaces were read.
    pub capacity: Vec<NodeCapacity>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    Healthy,
    /// No problem was found, but something could not be checked.
    Incomplete,
    Warning,
    Error,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Something does not work.
    #[default]
    Error,
    /// Something is degraded or at risk.
    Warning,
    /// An expected state. Only in [`Report::notes`].
    Note,
}

/// In its texts, backticks mark code. They quote untrusted input.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Problem {
    pub severity: Severity,
    /// Identifies the rule, for scripts.
    pub code: &'static str,
    pub title: String,
    pub cause: String,
    pub next: String,
    /// When it began, if that is known.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "timestamp")]
    pub since: Option<Time>,
    /// The object to repair.
    pub object: Ref,
    /// The affected Pods in the object's namespace. The cause describes the first.
    pub pods: Vec<String>,
    pub affects: BTreeSet<Ref>,
    /// Further objects that it explains, which would only crowd `affects`.
    #[serde(skip)]
    pub(crate) effects: Vec<Ref>,
    /// The Sites of the affected nodes and Pods.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub sites: BTreeSet<String>,
    /// The nodes of the affected Pods, if they belong to a Site.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub nodes: BTreeSet<String>,
    pub evidence: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub view: Option<View>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output: Option<Output>,
}

#[allow(clippy::ref_option, reason = "serde passes the field by reference")]
fn timestamp<S: Serializer>(time: &Option<Time>, serializer: S) -> Result<S::Ok, S::Error> {
    time.map(Time::to_rfc3339).serialize(serializer)
}

/// The view of the dashboard that has more evidence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum View {
    Logs,
    Program,
    Events,
    Yaml,
    Scheduling,
    Metrics,
}

/// The run of a container whose last output explains a problem.
#[derive(Clone, Debug, Serialize)]
pub struct Output {
    pub container: String,
    pub previous: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Ref {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    pub kind: String,
    pub name: String,
    /// Empty for the cluster and its control nodes, which are not API objects.
    pub api_version: String,
}

#[derive(Clone, Debug, Serialize)]
pub struct Unchecked {
    pub what: String,
    pub why: String,
}

#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Totals {
    pub pods: Tally,
    pub workloads: Tally,
    pub nodes: Tally,
}

#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Tally {
    pub ready: usize,
    pub total: usize,
}

impl FromIterator<bool> for Tally {
    fn from_iter<I: IntoIterator<Item = bool>>(readiness: I) -> Self {
        let add = |sum: Self, is_ready| Self { ready: sum.ready + usize::from(is_ready), total: sum.total + 1 };
        readiness.into_iter().fold(Self::default(), add)
    }
}

impl Severity {
    /// Judges by the share of failed work, as nodes do.
    pub(crate) fn of(work: Outcomes) -> Self {
        let mut judge = Judge::default();
        judge.add(Time::default(), work);
        match judge.health() {
            Health::Good => Self::Note,
            Health::Degraded => Self::Warning,
            Health::Failing => Self::Error,
        }
    }
}

impl Verdict {
    /// The problems must be sorted by severity.
    pub(crate) fn of(problems: &[Problem], unchecked: &[Unchecked]) -> Self {
        match problems.first().map(|problem| problem.severity) {
            Some(Severity::Error) => Self::Error,
            Some(_) => Self::Warning,
            None if unchecked.is_empty() => Self::Healthy,
            None => Self::Incomplete,
        }
    }
}

impl Report {
    /// Keeps only what concerns one object.
    pub fn narrow(&mut self, object: &Tree) {
        // The problems of a ReplicaSet are reported on its Deployment, and those of a volume on its claim.
        let kind = meta::kind(object);
        let namespace = meta::namespace(object);
        let bound = |field| meta::text(&object["spec"]["claimRef"], field);
        let object = match (kind, meta::list(object, "metadata.ownerReferences").first()) {
            ("ReplicaSet", Some(owner)) => Ref::core(meta::text(owner, "kind"), namespace, meta::text(owner, "name")),
            ("PersistentVolume", _) if object["status"]["phase"] == "Bound" => {
                Ref::core("PersistentVolumeClaim", bound("namespace"), bound("name"))
            }
            _ => Ref::of(object),
        };
        let is_it = |other: &Ref| {
            (&other.kind, &other.namespace, &other.name) == (&object.kind, &object.namespace, &object.name)
                || (object.kind == "Namespace" && other.namespace == object.name)
        };
        let concerns = |problem: &Problem| {
            let is_pod = object.kind == "Pod" && problem.object.namespace == object.namespace;
            problem.affects.iter().chain([&problem.object]).any(is_it)
                || (is_pod && problem.pods.contains(&object.name))
                || problem.effects.iter().any(is_it)
                || (object.kind == "Site" && problem.sites.contains(&object.name))
        };
        self.problems.retain(concerns);
        self.notes.retain(concerns);
        // The problems of a missing key or a full quota are those of the workloads that need it.
        let has_rules =
            KINDS.iter().any(|known| known.name == kind && !known.needs_only_names()) && kind != "ResourceQuota";
        if kind != "Site" && !has_rules {
            let why =
                "only its Warning events are checked; what it causes is reported on the objects that use it".to_owned();
            self.unchecked.push(Unchecked { what: object.to_string(), why });
        }
        self.verdict = Verdict::of(&self.problems, &self.unchecked);
    }

    /// Returns the problems and the gaps as lines of text.
    pub fn lines(&self) -> Vec<String> {
        let heading = match self.verdict {
            Verdict::Healthy => "problems: none",
            Verdict::Incomplete => "problems: unknown; none in what could be checked",
            Verdict::Warning | Verdict::Error => "problems:",
        };
        let mut lines = vec![heading.to_owned()];
        for problem in &self.problems {
            lines.push(format!("  - {}: {}", problem.severity, problem.heading()));
            lines.extend(problem.details().iter().map(|detail| format!("    {detail}")));
        }
        lines.extend(self.notes.first().map(|_| "notes:".to_owned()));
        lines.extend(self.notes.iter().map(|note| format!("  - {}. {} {}", note.heading(), note.cause, note.next)));
        lines.extend(self.unchecked.first().map(|_| "not checked:".to_owned()));
        lines.extend(self.unchecked.iter().map(|Unchecked { what, why }| format!("  - {what}: {why}")));
        lines
    }
}

impl Problem {
    pub(crate) fn error(code: &'static str, title: impl AsRef<str>) -> Self {
        Self { code, title: line(title.as_ref()), ..Self::default() }
    }

    pub(crate) fn warning(code: &'static str, title: impl AsRef<str>) -> Self {
        Self::error(code, title).error_if(false)
    }

    pub(crate) fn expected(code: &'static str, title: impl AsRef<str>) -> Self {
        Self { severity: Severity::Note, ..Self::error(code, title) }
    }

    pub(crate) fn is_note(&self) -> bool {
        self.severity == Severity::Note
    }

    /// Whether it is about a container that has ended and is restarted.
    pub(crate) fn is_crash(&self) -> bool {
        self.output.as_ref().is_some_and(|run| run.previous)
    }

    /// Takes the cause and its start from a condition or an event.
    pub(crate) fn stated_in(self, state: &Tree) -> Self {
        let since = ["lastTransitionTime", "firstTimestamp"].into_iter().find_map(|field| meta::time(state, field));
        Self { since, ..self.cause(message(state)) }
    }

    pub(crate) fn since(self, since: Option<Time>) -> Self {
        Self { since: self.since.or(since), ..self }
    }

    pub(crate) fn error_if(self, is_error: bool) -> Self {
        Self { severity: if is_error { Severity::Error } else { Severity::Warning }, ..self }
    }

    pub(crate) fn cause(self, cause: impl AsRef<str>) -> Self {
        Self { cause: sentence(cause.as_ref()), ..self }
    }

    pub(crate) fn next(self, next: impl AsRef<str>) -> Self {
        Self { next: line(next.as_ref()), ..self }
    }

    pub(crate) fn view(self, view: View) -> Self {
        Self { view: Some(view), ..self }
    }

    pub(crate) fn evidence<T: AsRef<str>>(mut self, lines: impl IntoIterator<Item = T>) -> Self {
        lines.into_iter().for_each(|text| self.note(text.as_ref()));
        self
    }

    /// Adds a line of evidence, unless the problem says that already.
    pub(crate) fn note(&mut self, text: &str) {
        if self.evidence.len() < EVIDENCE_MAX && !self.mentions(text) {
            self.evidence.push(line(text));
        }
    }

    pub(crate) fn mentions(&self, text: &str) -> bool {
        let text = line(text).to_lowercase();
        self.evidence.iter().chain([&self.cause]).any(|known| known.to_lowercase().contains(&text))
    }

    pub fn heading(&self) -> String {
        format!("{}: {}", self.object, self.title)
    }

    /// Returns the lines below the heading.
    pub fn details(&self) -> Vec<String> {
        let mut lines = vec![self.cause.clone()];
        lines.extend(self.evidence.iter().map(|evidence| format!("| {evidence}")));
        lines.extend(self.since.map(|since| format!("since: {}", since.to_rfc3339())));
        if !self.pods.is_empty() && self.object.kind != "Pod" {
            lines.push(format!("pods ({}): {}", self.pods.len(), some(&self.pods)));
        }
        for (what, names) in [("sites", &self.sites), ("nodes", &self.nodes)] {
            lines.extend(names.first().map(|_| format!("{what} ({}): {}", names.len(), some(names))));
        }
        if !self.affects.is_empty() {
            lines.push(format!("affects: {}", some(&self.affects)));
        }
        if let (Some(Output { container, previous }), Some(pod)) = (&self.output, self.pods.first()) {
            let previous = if *previous { " --previous" } else { "" };
            let [namespace, pod, container] = [&self.object.namespace, pod, container].map(|name| quoted(name));
            lines.push(format!("output: dhow logs -n {namespace} {pod} -c {container}{previous}"));
        }
        lines.push(format!("next: {}", self.next));
        lines
    }
}

impl Ref {
    pub(crate) fn of(object: &Tree) -> Self {
        let api_version = meta::api_version(object).to_owned();
        Self { api_version, ..Self::core(meta::kind(object), meta::namespace(object), meta::name(object)) }
    }

    /// Names an object of the core API group.
    pub(crate) fn core(kind: &str, namespace: &str, name: &str) -> Self {
        Self { api_version: "v1".into(), kind: kind.into(), namespace: namespace.into(), name: name.into() }
    }

    pub(crate) fn cluster() -> Self {
        Self { kind: "Cluster".into(), ..Self::default() }
    }

    /// Reads an `ObjectReference`, whose fields can hold any text.
    pub(crate) fn from_reference(reference: &Tree) -> Self {
        let [kind, namespace, name] = ["kind", "namespace", "name"].map(|field| line(meta::text(reference, field)));
        Self { api_version: line(reference["apiVersion"].as_str().unwrap_or("v1")), kind, namespace, name }
    }
}

impl fmt::Display for Ref {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.namespace.as_str(), self.name.as_str()) {
            (_, "") => f.write_str(&self.kind),
            ("", name) => write!(f, "{} {name}", self.kind),
            (namespace, name) => write!(f, "{} {namespace}/{name}", self.kind),
        }
    }
}

/// Everything but the object, in one line.
impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.title, self.cause)?;
        self.evidence.iter().chain([&self.next]).try_for_each(|text| write!(f, " {}", sentence(text)))
    }
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Error => "error",
            Self::Warning => "warning",
            Self::Note => "note",
        })
    }
}
