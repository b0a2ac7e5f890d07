//! An operator that keeps a ConfigMap for each Greeting in its namespace.

mod controller;

use controller::{Key, Source};
use dhow::kubernetes::client::{Api, Error};
use serde_json::{Value as Json, json};

wit_bindgen::generate!({ generate_all });

const GROUP: &str = "{{name}}.example.com";
/// The field manager for server-side apply.
const MANAGER: &str = "{{name}}";
const MANAGED_BY: &str = "app.kubernetes.io/managed-by";

fn main() {
    let greetings = Api::new(GROUP, "v1", "greetings");
    let config_maps = Api::new("", "v1", "configmaps");
    let namespace = dhow::pod::identity::get().namespace;
    let managed = format!("{MANAGED_BY}={MANAGER}");
    // A ConfigMap has the name of its Greeting, so a change of either leads to the same key.
    let source = |api, labels| Source { api, namespace: Some(&namespace), labels, wakes: key };
    let sources = [source(&greetings, ""), source(&config_maps, &managed)];
    println!("watching Greetings in {namespace}");
    controller::run(&sources, |key| reconcile(&greetings, &config_maps, key));
}

fn key(object: &Json) -> Option<Key> {
    let field = |name: &str| object["metadata"][name].as_str().map(str::to_owned);
    Some((field("namespace")?, field("name")?))
}

/// Runs for each Greeting at the start, after each change, and again after an error.
fn reconcile(greetings: &Api, config_maps: &Api, (namespace, name): &Key) -> Result<(), Error> {
    let greeting: Json = match greetings.get(Some(namespace), name) {
        // The garbage collector deletes the ConfigMap of a deleted Greeting.
        Err(error) if error.code == 404 => return Ok(()),
        found => serde_json::from_str(&found?).expect("the API returns JSON"),
    };
    config_maps.apply(&config_map(&greeting).to_string(), MANAGER, true)?;
    let status = json!({
        "apiVersion": greeting["apiVersion"],
        "kind": greeting["kind"],
        "metadata": {"name": name, "namespace": namespace},
        "status": {"observedGeneration": greeting["metadata"]["generation"]},
    });
    greetings.apply_status(&status.to_string(), MANAGER, true)?;
    println!("reconciled {name}");
    Ok(())
}

fn config_map(greeting: &Json) -> Json {
    let metadata = &greeting["metadata"];
    let recipient = greeting["spec"]["recipient"].as_str().unwrap_or_default();
    json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {
            "name": metadata["name"],
            "namespace": metadata["namespace"],
            "labels": {MANAGED_BY: MANAGER},
            "ownerReferences": [{
                "apiVersion": greeting["apiVersion"],
                "kind": greeting["kind"],
                "name": metadata["name"],
                "uid": metadata["uid"],
                "controller": true,
            }],
        },
        "data": {"message": format!("Hello, {recipient}!")},
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_greeting_owns_its_config_map() {
        let made = config_map(&json!({"metadata": {"name": "ada", "uid": "1"}, "spec": {"recipient": "Ada"}}));
        assert_eq!(made["data"]["message"], "Hello, Ada!");
        assert_eq!(made["metadata"]["ownerReferences"][0]["uid"], "1");
    }
}
