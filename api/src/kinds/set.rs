//! The set of kinds that a cluster serves: the built-in ones and those that stored CRDs add.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, LazyLock, OnceLock};

use bytes::Bytes;
use dhow_types::ColdSort;

use super::custom::Definition;
use super::{BUILT_IN, Kind};
use crate::openapi::{Documents, v2};

/// A set of kinds. It never changes: another definition makes another set. Cheap to clone.
#[derive(Clone)]
pub struct Kinds(Arc<Set>);

#[derive(Default)]
struct Set {
    /// Those of the binary, in discovery's order.
    built_in: Arc<[Kind]>,
    built_in_parts: Arc<v2::Parts>,
    /// By the resources that they define.
    custom: BTreeMap<Arc<str>, Arc<Defined>>,
    lists: OnceLock<Lists>,
    documents: OnceLock<Arc<Documents>>,
    /// Documents that were made for the sets before this one.
    earlier: Arc<Documents>,
}

/// What a definition adds.
struct Defined {
    definition: Arc<Definition>,
    /// All versions, served or not. None if the definition may not be served.
    versions: Vec<Kind>,
    /// Those that are served, the preferred one first.
    served: Vec<Kind>,
    parts: v2::Parts,
}

/// What is made when somebody first asks: definitions come by hundreds.
struct Lists {
    all: Vec<Kind>,
    stored: Vec<Kind>,
}

impl Kinds {
    /// The kinds that every cluster has.
    pub fn built_in() -> &'static Kinds {
        static KINDS: LazyLock<Kinds> = LazyLock::new(|| Kinds::of(BUILT_IN.iter().copied().cloned().collect()));
        &KINDS
    }

    pub(super) fn of(built_in: Vec<Kind>) -> Kinds {
        Kinds(Arc::new(Set { built_in: built_in.into(), ..Set::default() }))
    }

    /// The same set with other definitions.
    fn with_custom(&self, custom: BTreeMap<Arc<str>, Arc<Defined>>) -> Kinds {
        let Set { built_in, built_in_parts, documents, earlier, .. } = &*self.0;
        Kinds(Arc::new(Set {
            built_in: built_in.clone(),
            built_in_parts: built_in_parts.clone(),
            custom,
            lists: OnceLock::new(),
            documents: OnceLock::new(),
            earlier: documents.get().unwrap_or(earlier).clone(),
        }))
    }

    /// The set with the kinds of a CustomResourceDefinition, given as JSON text, instead of those that it defined before.
    pub fn define(&self, definition: &Bytes) -> Kinds {
        let mut custom = self.0.custom.clone();
        let Some(read) = Definition::read(definition, None) else { return self.clone() };
        let before = custom.remove(read.resource());
        let read = match &before {
            // Read with what is known, to share its schemas.
            Some(before) => Definition::read(definition, Some(&before.definition)).unwrap_or(read),
            None => read,
        };
        if self.built_in_as(read.resource()).is_none() {
            custom.insert(read.resource().into(), Arc::new(Defined::new(read)));
        }
        self.with_custom(custom)
    }

    /// The set without the kinds that a CustomResourceDefinition of this name has defined.
    pub fn undefine(&self, name: &str) -> Kinds {
        let mut custom = self.0.custom.clone();
        custom.remove(name);
        self.with_custom(custom)
    }

    /// The definition of a resource like `widgets.example.com`, served or not.
    pub fn definition(&self, resource: &str) -> Option<&Definition> {
        self.0.custom.get(resource).map(|defined| &*defined.definition)
    }

    /// The definitions of an API group, served or not.
    pub fn definitions<'a>(&'a self, group: &'a str) -> impl Iterator<Item = &'a Definition> {
        self.0.custom.values().map(|defined| &*defined.definition).filter(move |definition| definition.group() == group)
    }

    fn built_in_as(&self, resource: &str) -> Option<&Kind> {
        let wanted = resource.split_once('.').unwrap_or((resource, ""));
        self.0.built_in.iter().find(|kind| (kind.plural(), kind.group()) == wanted).map(Kind::stored)
    }

    fn lists(&self) -> &Lists {
        self.0.lists.get_or_init(|| {
            let mut custom: Vec<&Arc<Defined>> = self.0.custom.values().collect();
            custom.cold_sort_by_key(|defined| (defined.definition.group(), defined.definition.resource()));
            let served = custom.iter().flat_map(|defined| &defined.served);
            let all: Vec<Kind> = self.0.built_in.iter().chain(served).cloned().collect();
            let mut stored: Vec<Kind> = Vec::new();
            for kind in self.0.built_in.iter().map(Kind::stored) {
                if !stored.contains(kind) {
                    stored.push(kind.clone());
                }
            }
            stored.extend(custom.iter().filter_map(|defined| defined.stored()).cloned());
            Lists { all, stored }
        })
    }

    /// All kinds, the core group first. A kind stands here once for each version that is served.
    pub fn all(&self) -> &[Kind] {
        &self.lists().all
    }

    /// Each kind of stored objects once, also if none of its versions is served.
    pub fn stored(&self) -> &[Kind] {
        &self.lists().stored
    }

    /// Returns all versions of a kind, served or not.
    pub fn versions<'a, 'b>(&'a self, kind: &'b Kind) -> impl Iterator<Item = &'a Kind> + use<'a, 'b> {
        let all: &[Kind] = match kind.custom() {
            Some(custom) => self.0.custom.get(custom.definition().resource()).map_or(&[], |defined| &defined.versions),
            None => &self.0.built_in,
        };
        all.iter().filter(move |other| kind.is_custom() || other.stored() == kind.stored())
    }

    /// The kind that is served at `/apis/<group>/<version>/…/<plural>`.
    pub fn by_resource(&self, group: &str, version: &str, plural: &str) -> Option<&Kind> {
        let wanted = (plural, group, version);
        let built_in = self.0.built_in.iter().find(|kind| (kind.plural(), kind.group(), kind.version()) == wanted);
        built_in.or_else(|| {
            let defined = self.0.custom.get(&*format!("{plural}.{group}"))?;
            defined.served.iter().find(|kind| kind.version() == version)
        })
    }

    /// The kind of the objects that are stored under a resource like `deployments.apps`.
    pub fn by_group_resource(&self, resource: &str) -> Option<&Kind> {
        self.built_in_as(resource).or_else(|| self.custom(resource))
    }

    /// The same among the kinds that definitions have added.
    pub fn custom(&self, resource: &str) -> Option<&Kind> {
        self.0.custom.get(resource)?.stored()
    }

    /// The kind of an object's `apiVersion` and `kind`. The version of a custom kind need not be served: objects of it may
    /// be stored.
    pub fn by_kind(&self, api_version: &str, name: &str) -> Option<&Kind> {
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        let wanted = (name, group, version);
        let is_it = |kind: &&Kind| (kind.kind(), kind.group(), kind.version()) == wanted;
        self.0.built_in.iter().find(is_it).or_else(|| {
            let of_group = self.0.custom.values().filter(|defined| defined.definition.group() == group);
            of_group.flat_map(|defined| &defined.versions).find(is_it)
        })
    }

    /// The OpenAPI documents of these kinds.
    pub(crate) fn documents(&self) -> &Documents {
        self.0.documents.get_or_init(|| Arc::new(Documents::of(self, &self.0.earlier)))
    }

    /// The served kinds by where they are defined, each with its part of the OpenAPI v2 document.
    pub(crate) fn sources(&self) -> impl Iterator<Item = (&[Kind], &v2::Parts)> {
        let custom = self.0.custom.values().map(|defined| (&*defined.served, &defined.parts));
        std::iter::once((&*self.0.built_in, &*self.0.built_in_parts)).chain(custom)
    }
}

impl Defined {
    fn new(definition: Definition) -> Defined {
        let definition = Arc::new(definition);
        let versions = definition.kinds();
        let served = definition.served().into_iter().filter_map(|at| versions.get(at)).cloned().collect();
        Defined { definition, versions, served, parts: v2::Parts::default() }
    }

    /// The version that is stored.
    fn stored(&self) -> Option<&Kind> {
        self.versions.get(self.definition.storage())
    }
}

/// The kinds that every cluster has.
impl Default for Kinds {
    fn default() -> Kinds {
        Kinds::built_in().clone()
    }
}

impl fmt::Debug for Kinds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.all()).finish()
    }
}
