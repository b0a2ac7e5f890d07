//! The few parsed keys of an object that selectors and reverse lookups need, stored next to its bytes.

use std::sync::Arc;

use crate::Tree;
use crate::kinds::Kind;
use crate::meta;

/// What is kept of an object so that a list, a watch or a garbage collector need not parse it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Index {
    /// `metadata.uid`
    pub uid: String,
    /// `metadata.labels`, in the object's order. One copy for all that were made from each other.
    pub labels: Arc<[(String, String)]>,
    /// The values that field selectors of this kind may ask for.
    pub fields: Fields,
    /// The UIDs of all owner references; likewise.
    pub owners: Arc<[String]>,
    /// Whether a deletion has begun.
    pub deleting: bool,
}

impl Index {
    /// The value of a label.
    pub fn label(&self, key: &str) -> Option<&str> {
        self.labels.iter().find(|(name, _)| name == key).map(|(_, value)| value.as_str())
    }

    /// The value of a selectable field.
    pub fn field(&self, label: &str) -> Option<&str> {
        self.fields.get(label)
    }

    /// The same with another value for one selectable field.
    pub fn with_field(&self, label: &str, value: &str) -> Index {
        let other = |known: &str| if known == label { value } else { self.field(known).unwrap_or_default() };
        Index { fields: Fields::of(self.fields.labels.clone(), other), ..self.clone() }
    }
}

/// The fields that selectors of every kind may ask for; they come before the kind's own.
const OF_ALL: [&str; 2] = ["metadata.name", "metadata.namespace"];

/// The labels of a kind's own selectable fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Labels {
    /// Those of a built-in kind.
    BuiltIn(&'static [&'static str]),
    /// Those of a kind that a definition has added.
    Custom(Arc<[String]>),
}

impl Default for Labels {
    fn default() -> Labels {
        Labels::BuiltIn(&[])
    }
}

impl Labels {
    /// All of them.
    pub fn iter(&self) -> impl Iterator<Item = &str> {
        let (built_in, custom): (&[&str], &[String]) = match self {
            Labels::BuiltIn(labels) => (labels, &[]),
            Labels::Custom(labels) => (&[], labels),
        };
        built_in.iter().copied().chain(custom.iter().map(String::as_str))
    }

    /// Whether this is one of them.
    pub fn has(&self, label: &str) -> bool {
        self.iter().any(|own| own == label)
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.iter().next().is_none()
    }
}

/// The values of an object's selectable fields in one piece: an event has fifteen of them, and there are far more
/// events than anything else, so that a string each would be most of what the cluster keeps in memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fields {
    labels: Labels,
    text: Box<str>,
    /// Where in the text each value ends, in the order of the labels.
    ends: Box<[u32]>,
}

impl Fields {
    fn of<'a>(labels: Labels, value: impl Fn(&str) -> &'a str) -> Fields {
        let mut text = String::new();
        let mut ends = Vec::with_capacity(OF_ALL.len() + labels.iter().count());
        for label in OF_ALL.into_iter().chain(labels.iter()) {
            text.push_str(value(label));
            ends.push(u32::try_from(text.len()).expect("an object is smaller than 4 GiB"));
        }
        Fields { labels, text: text.into(), ends: ends.into() }
    }

    /// The labels of the kind's own fields.
    pub fn labels(&self) -> &Labels {
        &self.labels
    }

    /// The value of one field; empty where the object has none, and nothing if the kind has no such field.
    pub fn get(&self, label: &str) -> Option<&str> {
        let at = OF_ALL.into_iter().chain(self.labels.iter()).position(|name| name == label)?;
        let end = usize::try_from(*self.ends.get(at)?).ok()?;
        let start = at.checked_sub(1).map_or(0, |before| self.ends[before] as usize);
        self.text.get(start..end)
    }
}

/// Picks the keys out of an object.
pub fn index(kind: &Kind, tree: &Tree) -> Index {
    pick(kind, tree, None)
}

/// The same for an object of a kind that is not known: what every object has.
pub fn index_of_any(tree: &Tree) -> Index {
    let owners = meta::list(tree, "metadata.ownerReferences").iter().map(|owner| meta::text(owner, "uid").to_owned());
    Index {
        uid: meta::uid(tree).to_owned(),
        labels: shared(meta::labels(tree).map(|(key, value)| (key.to_owned(), value.to_owned()))),
        fields: Fields::of(Labels::default(), |label| meta::text(tree, label)),
        owners: shared(owners),
        deleting: meta::deletion_timestamp(tree).is_some(),
    }
}

/// The same for an object whose `spec` is as it was in `old`, and need not be in the tree.
pub fn index_beside_spec(kind: &Kind, tree: &Tree, old: &Index) -> Index {
    pick(kind, tree, Some(old))
}

/// The same for an object that has nothing new but its `status`; the tree need not have more.
pub fn index_with_status(kind: &Kind, tree: &Tree, old: &Index) -> Index {
    let given = kind.field_values(tree);
    let value = |label: &str| match given.iter().find(|(name, _)| *name == label && label.starts_with("status.")) {
        Some((_, value)) => value.as_str(),
        None => old.field(label).unwrap_or_default(),
    };
    Index { fields: Fields::of(kind.field_labels(), value), ..old.clone() }
}

fn pick(kind: &Kind, tree: &Tree, old: Option<&Index>) -> Index {
    let given = kind.field_values(tree);
    let value = |label: &str| match old.filter(|_| label.starts_with("spec.")) {
        Some(old) => old.field(label).unwrap_or_default(),
        None => given.iter().find(|(name, _)| *name == label).map_or("", |(_, value)| value.as_str()),
    };
    let labels = || shared(meta::labels(tree).map(|(key, value)| (key.to_owned(), value.to_owned())));
    let same_labels = |old: &&Index| old.labels.iter().map(|(key, value)| (&**key, &**value)).eq(meta::labels(tree));
    let owners = || meta::list(tree, "metadata.ownerReferences").iter().map(|owner| meta::text(owner, "uid"));
    let same_owners = |old: &&Index| old.owners.iter().map(String::as_str).eq(owners());
    Index {
        uid: meta::uid(tree).to_owned(),
        labels: old.filter(same_labels).map_or_else(labels, |old| old.labels.clone()),
        fields: Fields::of(kind.field_labels(), value),
        owners: old.filter(same_owners).map_or_else(|| shared(owners().map(str::to_owned)), |old| old.owners.clone()),
        deleting: meta::deletion_timestamp(tree).is_some(),
    }
}

/// Most objects have none, which takes no memory.
fn shared<T>(entries: impl Iterator<Item = T>) -> Arc<[T]> {
    let entries: Vec<T> = entries.collect();
    if entries.is_empty() { Arc::default() } else { entries.into() }
}
