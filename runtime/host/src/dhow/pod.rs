//! `dhow:pod`: gives a program information about its Pod, and notifies it of termination.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use wasmtime::component::{HasData, Linker, Resource};
use wasmtime_wasi::p2::{DynPollable, Pollable, subscribe};

use crate::guest::Guest;
use crate::pod::StopNotice;
use bindings::dhow::pod::{files, identity, lifecycle};

mod bindings {
    //! The interfaces of `wit/deps/pod.wit`.
    #![allow(missing_docs, unreachable_pub)]

    wasmtime::component::bindgen!({
        path: "../../wit",
        world: "dhow:container/pod",
        imports: { "dhow:pod/files.mode": async | trappable, default: trappable },
        require_store_data_send: true,
        with: { "wasi:io": wasmtime_wasi_io::bindings::wasi::io },
    });
}

/// The interface whose importers are told to stop instead of being ended.
pub(crate) const LIFECYCLE: &str = "dhow:pod/lifecycle@";
/// The interfaces that are offered, without their version.
pub(crate) const INTERFACES: [&str; 3] = ["dhow:pod/files", "dhow:pod/identity", "dhow:pod/lifecycle"];
/// How long a look at a file may take.
const LOOK_MAX: Duration = Duration::from_secs(5);
/// The minor line of versions that is offered.
pub(crate) const LINE: &str = "0.1";

/// What resolves when the notice is given.
struct Stopping(Arc<StopNotice>);

#[async_trait::async_trait]
impl Pollable for Stopping {
    async fn ready(&mut self) {
        self.0.given().await;
    }
}

pub(crate) struct Pod;

impl HasData for Pod {
    type Data<'a> = &'a mut Guest;
}

/// Links the interfaces.
#[inline]
pub(crate) fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    files::add_to_linker::<Guest, Pod>(linker, |guest| guest)?;
    identity::add_to_linker::<Guest, Pod>(linker, |guest| guest)?;
    lifecycle::add_to_linker::<Guest, Pod>(linker, |guest| guest)
}

impl files::Host for Guest {
    async fn mode(&mut self, path: String) -> wasmtime::Result<Result<u32, String>> {
        // The disk of the host may hang.
        self.note_outside_use();
        let files = self.files.clone();
        let mode = files.read(&path, |tree, place| Ok(tree.status(&place)?.mode));
        Ok(match tokio::time::timeout(LOOK_MAX, mode).await {
            Ok(found) => found.map_err(|error| error.to_string()),
            Err(_) => Err("the file system is not responding".to_owned()),
        })
    }
}

impl identity::Host for Guest {
    fn get(&mut self) -> wasmtime::Result<identity::Pod> {
        let pod = self.net().identity().clone();
        let about = &self.about;
        Ok(identity::Pod {
            name: pod.name,
            namespace: pod.namespace,
            uid: pod.uid.to_string(),
            node: about.node.clone(),
            service_account: pod.service_account,
            ip: pod.ips.first.to_string(),
            container: about.container.clone(),
        })
    }

    fn labels(&mut self) -> wasmtime::Result<Vec<(String, String)>> {
        Ok(self.about.labels.clone())
    }
}

impl lifecycle::Host for Guest {
    fn stopping(&mut self) -> wasmtime::Result<bool> {
        Ok(self.stop.deadline().is_some())
    }

    fn subscribe(&mut self) -> wasmtime::Result<Resource<DynPollable>> {
        let stopping = Stopping(self.stop.clone());
        let stopping = self.table().push(stopping)?;
        subscribe(self.table(), stopping)
    }

    fn grace_left_ms(&mut self) -> wasmtime::Result<Option<u64>> {
        let left = |deadline: Instant| deadline.saturating_duration_since(Instant::now());
        Ok(self.stop.deadline().map(left).map(|left: Duration| left.as_millis() as u64))
    }
}
