//! A kube-rs operator that maintains a ConfigMap with the text of each Greeting.
//!
//! Reads its identity from `NAME`, and the namespace to watch from `NAMESPACE`.

mod lease;

use futures::StreamExt;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Patch, PatchParams};
use kube::core::ObjectMeta;
use kube::runtime::controller::Action;
use kube::runtime::finalizer::{self, Event, finalizer};
use kube::runtime::{Controller, watcher};
use kube::{Api, Client, CustomResource, Resource, ResourceExt};
use lease::Candidate;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

const FINALIZER: &str = "example.com/farewell";
/// The owner of what the operator applies.
const MANAGER: &str = "greeter";

#[derive(CustomResource, Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[kube(group = "example.com", version = "v1", kind = "Greeting", namespaced, status = "GreetingStatus")]
pub struct GreetingSpec {
    text: String,
}

#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct GreetingStatus {
    text: String,
    by: String,
    observed_generation: i64,
}

struct Greeter {
    name: String,
    greetings: Api<Greeting>,
    config_maps: Api<ConfigMap>,
}

type Failure = finalizer::Error<kube::Error>;

impl Greeter {
    async fn greet(&self, greeting: &Greeting) -> kube::Result<Action> {
        let (name, text) = (greeting.name_any(), greeting.spec.text.as_str());
        let shown = ConfigMap {
            metadata: ObjectMeta {
                name: Some(name.clone()),
                owner_references: greeting.controller_owner_ref(&()).map(|owner| vec![owner]),
                ..ObjectMeta::default()
            },
            data: Some(BTreeMap::from([("text".to_owned(), text.to_owned())])),
            ..ConfigMap::default()
        };
        let apply = PatchParams::apply(MANAGER).force();
        self.config_maps.patch(&name, &apply, &Patch::Apply(&shown)).await?;
        let generation = greeting.meta().generation;
        if greeting.status.as_ref().map(|status| status.observed_generation) != generation {
            let status = json!({
                "apiVersion": Greeting::api_version(&()),
                "kind": Greeting::kind(&()),
                "status": {"text": text, "by": self.name, "observedGeneration": generation},
            });
            self.greetings.patch_status(&name, &apply, &Patch::Apply(status)).await?;
        }
        Ok(Action::await_change())
    }

    /// Leaves a ConfigMap that outlives the Greeting.
    async fn say_farewell(&self, greeting: &Greeting) -> kube::Result<Action> {
        let left = ConfigMap {
            metadata: ObjectMeta { name: Some("farewell".to_owned()), ..ObjectMeta::default() },
            data: Some(BTreeMap::from([("to".to_owned(), greeting.name_any())])),
            ..ConfigMap::default()
        };
        self.config_maps.patch("farewell", &PatchParams::apply(MANAGER), &Patch::Apply(&left)).await?;
        Ok(Action::await_change())
    }
}

async fn reconcile(greeting: Arc<Greeting>, greeter: Arc<Greeter>) -> Result<Action, Failure> {
    finalizer(&greeter.greetings, FINALIZER, greeting, |event| async {
        match event {
            Event::Apply(greeting) => greeter.greet(&greeting).await,
            Event::Cleanup(greeting) => greeter.say_farewell(&greeting).await,
        }
    })
    .await
}

fn again(_: Arc<Greeting>, failure: &Failure, _: Arc<Greeter>) -> Action {
    eprintln!("{failure}");
    Action::requeue(Duration::from_secs(1))
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let (name, namespace) = (std::env::var("NAME")?, std::env::var("NAMESPACE")?);
    let client = Client::try_default().await?;
    let candidate = Candidate::new(Api::namespaced(client.clone(), &namespace), &name);
    candidate.wait().await?;

    let greetings = Api::namespaced(client.clone(), &namespace);
    let config_maps: Api<ConfigMap> = Api::namespaced(client, &namespace);
    let controller = Controller::new(greetings.clone(), watcher::Config::default())
        .owns(config_maps.clone(), watcher::Config::default());
    let greeter = Arc::new(Greeter { name, greetings, config_maps });
    let serving = controller.run(reconcile, again, greeter).for_each(async |done| {
        if let Err(error) = done {
            eprintln!("{error}");
        }
    });
    let mut terminated = signal(SignalKind::terminate())?;
    tokio::select! {
        () = serving => {}
        lost = candidate.keep() => lost?,
        _ = terminated.recv() => candidate.release().await?,
    }
    Ok(())
}
