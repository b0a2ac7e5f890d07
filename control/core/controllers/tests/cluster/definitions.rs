//! CustomResourceDefinitions: name conflicts and deletion.

use crate::world::{World, condition, reason};
use dhow_api::kinds::{DEFINITION_CLEANUP, DEFINITIONS};
use dhow_api::{Tree, meta};
use dhow_controllers::Propagation;
use serde_json::json;

/// A definition with the short name `thing`, as one that holds the finalizer from the beginning.
fn definition(plural: &str, kind: &str) -> Tree {
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{plural}.example.com"), "finalizers": [DEFINITION_CLEANUP]},
        "spec": {
            "group": "example.com", "scope": "Namespaced",
            "names": {"plural": plural, "kind": kind, "shortNames": ["thing"]},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}}],
        },
    })
}

#[test]
fn a_definition_goes_after_its_objects_and_leaves_its_names_to_others() {
    for seed in 0..10 {
        let mut world = World::new(seed, &[]);
        world.create(definition("widgets", "Widget"));
        world.settle();
        world.create(definition("gadgets", "Gadget"));
        world.settle();
        let of = |world: &World, name: &str| world.get(DEFINITIONS, "", name).unwrap();
        assert_eq!(condition(&of(&world, "widgets.example.com"), "Established"), "True");
        let gadgets = of(&world, "gadgets.example.com");
        assert_eq!(
            (condition(&gadgets, "Established").as_str(), reason(&gadgets, "NamesAccepted").as_str()),
            ("False", "ShortNamesConflict")
        );
        for name in ["a", "b"] {
            let metadata = json!({"name": name, "namespace": "default", "finalizers": ["example.com/keep"]});
            world.create(json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": metadata}));
        }
        world.delete(DEFINITIONS, "", "widgets.example.com", Propagation::Background);
        world.settle();
        assert_eq!(reason(&of(&world, "widgets.example.com"), "Terminating"), "InstanceDeletionInProgress");
        let widgets = world.list("widgets.example.com");
        assert!(widgets.len() == 2 && widgets.iter().all(meta::is_deleting), "{widgets:?}");
        for name in ["a", "b"] {
            world.edit("widgets.example.com", name, |widget| drop(meta::remove(widget, "metadata.finalizers")));
        }
        world.settle();
        assert!(world.get(DEFINITIONS, "", "widgets.example.com").is_none(), "seed {seed}");
        assert_eq!(condition(&of(&world, "gadgets.example.com"), "Established"), "True");
    }
}
