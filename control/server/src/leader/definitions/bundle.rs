//! Reads the built-in definitions from the YAML files in this folder.
//!
//! A file has CustomResourceDefinitions under `definitions`, and named values under `parts`. `{$ref: NAME}` stands for
//! a part from any file of the same API group, and further keys beside `$ref` extend it. YAML's own aliases cannot cross
//! files, and building their expanded trees would slow down the first start of a cluster.

use dhow_api::Tree;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Map, json};

const REF: &str = "$ref";

pub(super) const GATEWAY: Bundle = Bundle {
    group: "gateway.networking.k8s.io",
    plurals: &[
        "gatewayclasses",
        "gateways",
        "listenersets",
        "httproutes",
        "grpcroutes",
        "tlsroutes",
        "tcproutes",
        "udproutes",
        "referencegrants",
        "backendtlspolicies",
    ],
    revision: 2,
    files: &[
        include_str!("gateway/common.yaml"),
        include_str!("gateway/gateways.yaml"),
        include_str!("gateway/filters.yaml"),
        include_str!("gateway/routes.yaml"),
        include_str!("gateway/policies.yaml"),
        include_str!("gateway/status.yaml"),
    ],
};
pub(super) const SNAPSHOT: Bundle = Bundle {
    group: "snapshot.storage.k8s.io",
    plurals: &["volumesnapshots", "volumesnapshotcontents", "volumesnapshotclasses"],
    revision: 1,
    files: &[include_str!("snapshot.yaml")],
};
pub(super) const SITE: Bundle = Bundle {
    group: "dhow.dev",
    plurals: &["sites", "agentupdates"],
    revision: 4,
    files: &[include_str!("site.yaml"), include_str!("agent_update.yaml")],
};

/// The files of one API group. It repeats their names and revision, so that an up-to-date cluster parses nothing.
pub(super) struct Bundle {
    pub(super) group: &'static str,
    plurals: &'static [&'static str],
    /// The revision in the schemas' titles. Increase it with every change: a leader replaces lower revisions.
    pub(super) revision: u32,
    files: &'static [&'static str],
}

/// A CustomResourceDefinition, separated from its schemas.
pub(super) struct Definition {
    /// The definition with empty schemas.
    pub(super) outline: Tree,
    /// The schema of each version, with unresolved references.
    pub(super) schemas: Vec<Tree>,
}

/// The targets of references, by name.
#[derive(Default)]
pub(super) struct Parts(Map<String, Tree>);

impl Bundle {
    /// Returns the names of the definitions.
    pub(super) fn names(&self) -> impl Iterator<Item = String> {
        self.plurals.iter().map(|plural| format!("{plural}.{}", self.group))
    }

    pub(super) fn parse(&self) -> (Vec<Definition>, Parts) {
        #[derive(Default, Deserialize)]
        #[serde(default, deny_unknown_fields)]
        struct File {
            definitions: Vec<Tree>,
            parts: Map<String, Tree>,
        }
        let mut definitions = Vec::new();
        let mut parts = Parts::default();
        for text in self.files {
            let file: File = dhow_yaml::from_str(text).expect("a built-in file is valid");
            definitions.extend(file.definitions);
            for (name, part) in file.parts {
                assert!(!parts.0.contains_key(&name), "two built-in files define `{name}`");
                parts.0.insert(name, part);
            }
        }
        (definitions.into_iter().map(|tree| split(tree, &parts)).collect(), parts)
    }
}

fn split(mut tree: Tree, parts: &Parts) -> Definition {
    let versions = tree["spec"]["versions"].as_array_mut().expect("a built-in definition has versions");
    let take =
        |version: &mut Tree| std::mem::replace(&mut version["schema"]["openAPIV3Schema"], json!({"type": "object"}));
    let schemas = versions.iter_mut().map(take).collect();
    Definition { outline: json!(parts.resolve(&tree)), schemas }
}

impl Parts {
    pub(super) fn resolve<'a>(&'a self, tree: &'a Tree) -> Resolved<'a> {
        Resolved { parts: self, tree }
    }

    fn target(&self, fields: &Map<String, Tree>) -> Option<&Tree> {
        let name = fields.get(REF)?.as_str()?;
        Some(self.0.get(name).unwrap_or_else(|| panic!("no built-in file defines `{name}`")))
    }

    /// Returns the fields that a map inherits, followed by its own.
    fn fields<'a>(&'a self, own: &'a Map<String, Tree>) -> Vec<(&'a String, &'a Tree)> {
        let base = self.target(own).map(|base| base.as_object().expect("only maps are extended"));
        let mut fields = base.map(|base| self.fields(base)).unwrap_or_default();
        fields.retain(|(name, _)| !own.contains_key(*name));
        fields.extend(own.iter().filter(|(name, _)| *name != REF));
        fields
    }
}

/// Serializes a tree with its references resolved.
pub(super) struct Resolved<'a> {
    parts: &'a Parts,
    tree: &'a Tree,
}

impl Serialize for Resolved<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { parts, tree } = self;
        match tree {
            Tree::Array(items) => serializer.collect_seq(items.iter().map(|item| parts.resolve(item))),
            Tree::Object(own) => match parts.target(own) {
                Some(part) if own.len() == 1 => parts.resolve(part).serialize(serializer),
                _ => serializer
                    .collect_map(parts.fields(own).into_iter().map(|(name, value)| (name, parts.resolve(value)))),
            },
            scalar => scalar.serialize(serializer),
        }
    }
}
