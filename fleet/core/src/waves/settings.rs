//! The settings and controls of a rollout. Admission and the controllers read them with the same functions.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use dhow_api::field::{Fault, Faults};
use dhow_api::{Tree, meta, validate};

/// The annotation that turns on waves for a DaemonSet, and the prefix of those with the settings.
pub const ENABLED: &str = "dhow.dev/waves";
/// The annotation that pauses a rollout while it is `true`.
pub const PAUSED: &str = "dhow.dev/rollout-paused";
/// The annotation with the revision that may leave the first wave.
pub const APPROVED: &str = "dhow.dev/rollout-approved";
/// The annotation whose every new value continues a rollout without its failed and silent nodes.
pub const RESUMED: &str = "dhow.dev/rollout-resumed";
/// The annotation that makes a change an undo. Its value is the attempt of the rollout that is undone.
pub const UNDONE: &str = "dhow.dev/rollout-undone";
/// The annotations that list the changes of devices' settings that are approved, resumed and undone.
pub(super) const SETTINGS_APPROVED: &str = "dhow.dev/settings-approved";
pub(super) const SETTINGS_RESUMED: &str = "dhow.dev/settings-resumed";
pub(super) const SETTINGS_UNDONE: &str = "dhow.dev/settings-undone";
/// The annotation that gives a restore as the reason of a pause.
pub const RESTORED: &str = "dhow.dev/rollout-restored";
/// The annotation with the agent version that may write formats which earlier versions cannot read.
pub const FINALIZED: &str = "dhow.dev/rollout-finalized";

/// Each node is compared with every name of the first wave.
const FIRST_SITES_MAX: usize = 100;
/// More than a cluster has nodes.
const COUNT_MAX: usize = 100_000;
/// 30 days.
const DURATION_MAX_MS: u64 = 720 * 3_600_000;
/// The length of a version. The record repeats the value of [`RESUMED`].
const CONTROL_BYTES_MAX: usize = 63;

type Setter = fn(&mut Settings, &str) -> Result<(), String>;

/// Each setting's field in an AgentUpdate, the suffix of its annotation, and its parser.
const FIELDS: [(&str, &str, Setter); 8] = [
    ("waves.firstSites", "-first-sites", |to, text| sites(text).map(|value| to.first_sites = value)),
    ("waves.firstSize", "-first-size", |to, text| count(text, 1..=COUNT_MAX).map(|value| to.first_size = value)),
    ("waves.batchSize", "-batch-size", |to, text| count(text, 1..=COUNT_MAX).map(|value| to.batch_size = value)),
    ("waves.maxFailures", "-max-failures", |to, text| count(text, 0..=COUNT_MAX).map(|value| to.max_failures = value)),
    ("waves.pause", "-pause", |to, text| duration_ms(text, 0).map(|value| to.pause_ms = value)),
    ("waves.timeout", "-timeout", |to, text| duration_ms(text, 1).map(|value| to.timeout_ms = value)),
    ("waves.approval", "-approval", |to, text| flag(text).map(|value| to.approval = value)),
    ("nodesPerSite", "-nodes-per-site", |to, text| count(text, 1..=COUNT_MAX).map(|value| to.nodes_per_site = value)),
];

/// The size and pace of the waves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The Sites of the first wave. If empty, `first_size` Sites are chosen.
    pub first_sites: Vec<String>,
    pub first_size: usize,
    /// The number of Sites in each later wave.
    pub batch_size: usize,
    /// The failed nodes that are tolerated after the first wave.
    pub max_failures: usize,
    /// The nodes of one Site that update at the same time.
    pub nodes_per_site: usize,
    pub pause_ms: u64,
    /// The time after which an online node that is still updating has failed.
    pub timeout_ms: u64,
    /// Whether the second wave needs an approval.
    pub approval: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            first_sites: Vec::new(),
            first_size: 1,
            batch_size: 10,
            max_failures: 0,
            nodes_per_site: 1,
            pause_ms: 600_000,
            timeout_ms: 1_800_000,
            approval: false,
        }
    }
}

impl Settings {
    /// Reads the annotations of a DaemonSet. Returns `None` if it does not ask for waves.
    pub fn of_daemon_set(set: &Tree, faults: &mut Faults) -> Option<Self> {
        let switch = meta::annotation(set, ENABLED);
        let mut settings = Self::default();
        let mut is_on = false;
        for (key, text) in meta::annotations(set) {
            let Some(suffix) = key.strip_prefix(ENABLED) else { continue };
            is_on = switch != Some("false");
            let result = match FIELDS.iter().find(|field| field.1 == suffix) {
                Some(_) if switch.is_none() => Err(format!("needs the annotation {ENABLED}: \"true\"")),
                Some((_, _, setter)) => setter(&mut settings, text.trim()),
                None if suffix.is_empty() => flag(text).map(drop),
                None => Err(format!("unknown setting: use {ENABLED}{}", FIELDS.map(|field| field.1).join(", "))),
            };
            faults.extend(result.err().map(|why| annotation_fault(key, text, why)));
        }
        if is_on && meta::text(set, "spec.updateStrategy.type") == "OnDelete" {
            let why = format!("must be RollingUpdate with the annotation {ENABLED}");
            faults.push(Fault::invalid("spec.updateStrategy.type", "OnDelete", why));
        }
        let path = "spec.template.metadata.annotations";
        if !is_on && switch.is_none() && meta::texts(set, path).any(|(key, _)| key.starts_with(ENABLED)) {
            faults.push(Fault::forbidden(path, format!("{ENABLED} belongs in the DaemonSet's own annotations")));
        }
        is_on.then_some(settings)
    }

    pub(super) fn of_agent_update(update: &Tree, faults: &mut Faults) -> Self {
        let mut settings = Self::default();
        for (path, setter) in FIELDS.map(|(field, _, setter)| (format!("spec.{field}"), setter)) {
            if let Some(value) = meta::at(update, &path).filter(|value| !value.is_null())
                && let Err(why) = setter(&mut settings, &as_annotation(value))
            {
                faults.push(Fault::invalid(&path, value.clone(), why));
            }
        }
        settings
    }
}

/// An administrator's interventions. They are annotations, which survive when a manifest is applied again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Controls {
    pub paused: bool,
    pub approved: Option<String>,
    pub resumed: Option<String>,
    pub undone: Option<String>,
    pub finalized: Option<String>,
    pub is_restored: bool,
    pub changes: Requests,
}

/// The interventions in changes of devices' settings. Each entry is `NUMBER.ATTEMPT`, so it counts once, even if
/// a new ledger repeats the number.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Requests {
    pub approved: BTreeSet<String>,
    pub resumed: BTreeSet<String>,
    pub undone: BTreeSet<String>,
}

impl Requests {
    /// Reads the annotations of a DaemonSet.
    pub fn of(set: &Tree) -> Self {
        let read = |key| {
            let entries = meta::annotation(set, key).into_iter().flat_map(|text| text.split(','));
            entries.map(|entry| entry.trim().to_owned()).collect()
        };
        Self { approved: read(SETTINGS_APPROVED), resumed: read(SETTINGS_RESUMED), undone: read(SETTINGS_UNDONE) }
    }
}

impl Controls {
    /// Reads the annotations of an AgentUpdate or a DaemonSet.
    pub fn of(object: &Tree, faults: &mut Faults) -> Self {
        let paused = meta::annotation(object, PAUSED).unwrap_or("false");
        faults.extend(flag(paused).err().map(|why| annotation_fault(PAUSED, paused, why)));
        let [approved, resumed, undone, finalized] = [APPROVED, RESUMED, UNDONE, FINALIZED].map(|key| {
            let text = meta::annotation(object, key)?;
            if text.len() > CONTROL_BYTES_MAX {
                faults.push(Fault::too_long(format!("metadata.annotations[{key}]"), CONTROL_BYTES_MAX));
                return None;
            }
            Some(text.to_owned())
        });
        if approved.as_deref() == Some("true") {
            let why = "must be the approved version or revision, which the rollout's status names";
            faults.push(annotation_fault(APPROVED, "true", why.to_owned()));
        }
        let is_restored = meta::annotation(object, RESTORED).is_some();
        let changes = Requests::of(object);
        Self { paused: paused != "false", approved, resumed, undone, finalized, is_restored, changes }
    }
}

fn annotation_fault(key: &str, text: &str, why: String) -> Fault {
    Fault::invalid(format!("metadata.annotations[{key}]"), text, why)
}

fn as_annotation(value: &Tree) -> String {
    match value {
        Tree::String(text) => text.clone(),
        Tree::Array(items) => items.iter().map(as_annotation).collect::<Vec<String>>().join(","),
        other => other.to_string(),
    }
}

fn sites(text: &str) -> Result<Vec<String>, String> {
    let names: Vec<&str> = text.split([',', '\n']).map(str::trim).filter(|name| !name.is_empty()).collect();
    if names.len() > FIRST_SITES_MAX {
        return Err(format!("must name at most {FIRST_SITES_MAX} Sites"));
    }
    let is_valid = |name: &str| validate::dns1123_subdomain(name.strip_prefix("node/").unwrap_or(name)).is_empty();
    match names.iter().find(|name| !is_valid(name)) {
        Some(name) => Err(format!("`{name}` is neither the name of a Site nor node/NAME; separate names with commas")),
        None => Ok(names.into_iter().map(str::to_owned).collect()),
    }
}

fn count(text: &str, valid: RangeInclusive<usize>) -> Result<usize, String> {
    let number = text.parse().ok().filter(|number| valid.contains(number));
    number.ok_or_else(|| format!("must be a whole number from {} to {}", valid.start(), valid.end()))
}

fn duration_ms(text: &str, min_s: u64) -> Result<u64, String> {
    let ms = dhow_types::duration_ms(text).filter(|ms| (min_s * 1000..=DURATION_MAX_MS).contains(ms));
    ms.ok_or_else(|| format!("must be a duration from {min_s}s to 720h, such as 90s or 1h30m"))
}

fn flag(text: &str) -> Result<bool, String> {
    text.parse().map_err(|_| "must be \"true\" or \"false\"".to_owned())
}
