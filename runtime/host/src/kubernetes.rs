//! `dhow:kubernetes`: lets a program call its cluster's API without managing a connection, TLS or a token.

use std::sync::Arc;
use std::time::Duration;

use dhow_types::Uid;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use wasmtime::component::{HasData, Linker, Resource};
use wasmtime_wasi::p2::{DynPollable, Pollable, subscribe};

use crate::cluster_api::{ApiCall, ApiEvent, ApiFailure, ApiKind, ApiPart, ApiSelection, ApiWatch, ClusterApi};
use crate::guest::Guest;
use bindings::dhow::kubernetes::client;

mod bindings {
    //! The interface of `wit/deps/kubernetes.wit`.
    #![allow(missing_docs, unreachable_pub)]

    wasmtime::component::bindgen!({
        path: "../../wit",
        world: "dhow:container/kubernetes",
        imports: {
            "dhow:kubernetes/client.[method]api.get": async | trappable,
            "dhow:kubernetes/client.[method]api.list": async | trappable,
            "dhow:kubernetes/client.[method]api.create": async | trappable,
            "dhow:kubernetes/client.[method]api.update": async | trappable,
            "dhow:kubernetes/client.[method]api.update-status": async | trappable,
            "dhow:kubernetes/client.[method]api.apply": async | trappable,
            "dhow:kubernetes/client.[method]api.apply-status": async | trappable,
            "dhow:kubernetes/client.[method]api.delete": async | trappable,
            "dhow:kubernetes/client.[method]watch.next": async | trappable,
            default: trappable,
        },
        require_store_data_send: true,
        with: {
            "wasi:io": wasmtime_wasi_io::bindings::wasi::io,
            "dhow:kubernetes/client.api": crate::kubernetes::Api,
            "dhow:kubernetes/client.watch": crate::kubernetes::Watch,
        },
    });
}

/// The interface that is offered, without its version.
pub(crate) const INTERFACE: &str = "dhow:kubernetes/client";
/// The minor line of versions that is offered.
pub(crate) const LINE: &str = "0.1";

/// What a container asks of the API at a time; its other guests wait.
const CALLS_MAX: usize = 4;
/// How long one call may take, with the wait for the container's other calls: the API server gives a webhook 30 s.
const CALL_MAX: Duration = Duration::from_secs(40);
/// Watches that a container may have open: an operator has one for each kind that it works with.
const WATCHES_MAX: usize = 32;

/// A container that may call the API.
pub(crate) struct Caller {
    cluster: Arc<dyn ClusterApi>,
    pod: Uid,
    turns: Semaphore,
    watches: Arc<Semaphore>,
}

impl Caller {
    pub(crate) fn new(cluster: Arc<dyn ClusterApi>, pod: Uid) -> Self {
        Self { cluster, pod, turns: Semaphore::new(CALLS_MAX), watches: Arc::new(Semaphore::new(WATCHES_MAX)) }
    }

    async fn call(&self, kind: &ApiKind, call: ApiCall) -> Result<String, ApiFailure> {
        let in_turn = async {
            let _turn = self.turns.acquire().await.expect("the semaphore is never closed");
            self.cluster.call(&self.pod, kind, call).await
        };
        let late = |_| {
            let message = format!("the API server did not respond within {} s", CALL_MAX.as_secs());
            Err(ApiFailure::new(504, "Timeout", message))
        };
        timeout(CALL_MAX, in_turn).await.unwrap_or_else(late)
    }

    fn watch(&self, kind: &ApiKind, selection: ApiSelection) -> Result<Watch, ApiFailure> {
        let place = self.watches.clone().try_acquire_owned().map_err(|_| {
            let message = format!("the container has reached its limit of {WATCHES_MAX} watches: close one");
            ApiFailure::new(429, "TooManyRequests", message)
        })?;
        Ok(Watch { source: self.cluster.watch(&self.pod, kind, selection), next: None, _place: place })
    }
}

/// What guests of containers hear that may not call the API.
fn no_token() -> ApiFailure {
    let message = "the container has no service account token: `automountServiceAccountToken` is false for the Pod or \
        the account, or another mount hides the token";
    ApiFailure::new(401, "Unauthorized", message)
}

/// A guest's handle of a kind.
#[expect(unreachable_pub, reason = "the generated bindings re-export it")]
pub struct Api(Arc<ApiKind>);

/// A guest's watch.
#[expect(unreachable_pub, reason = "the generated bindings re-export it")]
pub struct Watch {
    source: ApiWatch,
    /// What was heard and not told yet. A failure stays: nothing comes after it.
    next: Option<Result<ApiEvent, ApiFailure>>,
    _place: OwnedSemaphorePermit,
}

#[async_trait::async_trait]
impl Pollable for Watch {
    async fn ready(&mut self) {
        if self.next.is_none() {
            let stopping = || Err(ApiFailure::new(503, "ServiceUnavailable", "the node is stopping"));
            self.next = Some(self.source.events.recv().await.unwrap_or_else(stopping));
        }
    }
}

impl Watch {
    async fn next(&mut self) -> Result<ApiEvent, ApiFailure> {
        self.ready().await;
        let next = self.next.take().expect("a ready watch has an event");
        if next.is_err() {
            self.next = Some(next.clone());
        }
        next
    }
}

struct Kubernetes;

impl HasData for Kubernetes {
    type Data<'a> = &'a mut Guest;
}

/// Links the interface.
pub(crate) fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    client::add_to_linker::<Guest, Kubernetes>(linker, |guest| guest)
}

type Answer = wasmtime::Result<Result<String, client::Error>>;

impl Guest {
    async fn ask(&mut self, api: &Resource<Api>, call: ApiCall) -> Answer {
        let Api(kind) = self.table().get(api)?;
        let kind = kind.clone();
        let answer = match self.caller.clone() {
            Some(caller) => caller.call(&kind, call).await,
            None => Err(no_token()),
        };
        Ok(answer.map_err(client::Error::from))
    }

    /// Writes belong to the container by its name, unless it gives another: other programs have the name of their binary.
    fn manager(&self) -> String {
        self.about.container.clone()
    }
}

impl client::Host for Guest {}

impl client::HostApi for Guest {
    fn new(&mut self, group: String, version: String, plural: String) -> wasmtime::Result<Resource<Api>> {
        Ok(self.table().push(Api(Arc::new(ApiKind { group, version, plural })))?)
    }

    async fn get(&mut self, this: Resource<Api>, namespace: Option<String>, name: String) -> Answer {
        self.ask(&this, ApiCall::Get { namespace, name }).await
    }

    async fn list(&mut self, this: Resource<Api>, namespace: Option<String>, selector: client::Selector) -> Answer {
        self.ask(&this, ApiCall::List(selection(namespace, selector))).await
    }

    fn watch(
        &mut self,
        this: Resource<Api>,
        namespace: Option<String>,
        selector: client::Selector,
    ) -> wasmtime::Result<Result<Resource<Watch>, client::Error>> {
        let Api(kind) = self.table().get(&this)?;
        let kind = kind.clone();
        let caller = self.caller.as_ref().ok_or_else(no_token);
        Ok(match caller.and_then(|caller| caller.watch(&kind, selection(namespace, selector))) {
            Ok(watch) => Ok(self.table().push(watch)?),
            Err(failure) => Err(failure.into()),
        })
    }

    async fn create(&mut self, this: Resource<Api>, object: String) -> Answer {
        let manager = self.manager();
        self.ask(&this, ApiCall::Create { object, manager }).await
    }

    async fn update(&mut self, this: Resource<Api>, object: String) -> Answer {
        let manager = self.manager();
        self.ask(&this, ApiCall::Update { object, part: ApiPart::Object, manager }).await
    }

    async fn update_status(&mut self, this: Resource<Api>, object: String) -> Answer {
        let manager = self.manager();
        self.ask(&this, ApiCall::Update { object, part: ApiPart::Status, manager }).await
    }

    async fn apply(&mut self, this: Resource<Api>, object: String, manager: String, force: bool) -> Answer {
        self.ask(&this, ApiCall::Apply { object, part: ApiPart::Object, manager, force }).await
    }

    async fn apply_status(&mut self, this: Resource<Api>, object: String, manager: String, force: bool) -> Answer {
        self.ask(&this, ApiCall::Apply { object, part: ApiPart::Status, manager, force }).await
    }

    async fn delete(
        &mut self,
        this: Resource<Api>,
        namespace: Option<String>,
        name: String,
        options: Option<String>,
    ) -> wasmtime::Result<Result<(), client::Error>> {
        Ok(self.ask(&this, ApiCall::Delete { namespace, name, options }).await?.map(drop))
    }

    fn drop(&mut self, this: Resource<Api>) -> wasmtime::Result<()> {
        self.table().delete(this)?;
        Ok(())
    }
}

impl client::HostWatch for Guest {
    async fn next(&mut self, this: Resource<Watch>) -> wasmtime::Result<Result<client::Event, client::Error>> {
        let next = self.table().get_mut(&this)?.next().await;
        Ok(next.map(client::Event::from).map_err(client::Error::from))
    }

    fn subscribe(&mut self, this: Resource<Watch>) -> wasmtime::Result<Resource<DynPollable>> {
        subscribe(self.table(), this)
    }

    fn drop(&mut self, this: Resource<Watch>) -> wasmtime::Result<()> {
        self.table().delete(this)?;
        Ok(())
    }
}

fn selection(namespace: Option<String>, client::Selector { labels, fields }: client::Selector) -> ApiSelection {
    ApiSelection { namespace, labels, fields }
}

impl From<ApiFailure> for client::Error {
    fn from(ApiFailure { code, reason, message }: ApiFailure) -> Self {
        Self { code, reason, message }
    }
}

impl From<ApiEvent> for client::Event {
    fn from(event: ApiEvent) -> Self {
        match event {
            ApiEvent::Restarted => Self::Restarted,
            ApiEvent::Applied(object) => Self::Applied(object),
            ApiEvent::Deleted(object) => Self::Deleted(object),
            ApiEvent::Synced => Self::Synced,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;
    use tokio::task::JoinSet;

    use super::*;

    /// An API that never answers, and refuses each watch after one event.
    #[derive(Debug)]
    struct Unwilling;

    impl ClusterApi for Unwilling {
        fn call(&self, _: &Uid, _: &ApiKind, _: ApiCall) -> crate::ApiAnswer {
            Box::pin(std::future::pending())
        }

        fn watch(&self, _: &Uid, _: &ApiKind, _: ApiSelection) -> ApiWatch {
            let (sender, events) = mpsc::channel(2);
            sender.try_send(Ok(ApiEvent::Synced)).unwrap();
            sender.try_send(Err(ApiFailure::new(403, "Forbidden", "no"))).unwrap();
            ApiWatch { events, source: JoinSet::new() }
        }
    }

    fn caller() -> (Caller, ApiKind) {
        let kind = ApiKind { group: String::new(), version: "v1".to_owned(), plural: "pods".to_owned() };
        (Caller::new(Arc::new(Unwilling), Uid::new("u")), kind)
    }

    #[tokio::test(start_paused = true)]
    async fn a_guest_does_not_wait_for_ever() {
        let (caller, kind) = caller();
        let call = ApiCall::Get { namespace: None, name: "a".to_owned() };
        let failure = caller.call(&kind, call).await.unwrap_err();
        assert_eq!((failure.code, &*failure.message), (504, "the API server did not respond within 40 s"));
    }

    #[tokio::test]
    async fn a_watch_ends_with_its_failure_and_leaves_its_place() {
        let (caller, kind) = caller();
        let open = || caller.watch(&kind, ApiSelection::default());
        let mut watches: Vec<Watch> = (0..WATCHES_MAX).map(|_| open().ok().unwrap()).collect();
        assert_eq!(open().err().unwrap().code, 429);
        let mut watch = watches.pop().unwrap();
        assert_eq!(watch.next().await, Ok(ApiEvent::Synced));
        for _ in 0..2 {
            watch.ready().await;
            assert_eq!(watch.next().await.unwrap_err().code, 403, "nothing comes after it");
        }
        drop(watch);
        assert!(open().is_ok());
    }
}
