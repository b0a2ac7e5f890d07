//! The part of a container's specification that the guests of one program see.

use std::path::PathBuf;
use std::sync::Arc;

use dhow_host::{PodInfo, Setup};
use dhow_runtime_contract::{ContainerSpec, ImageDir, Mount, Scratch, SpinComponent};
use dhow_switch::PodNet;

use super::Shared;
use crate::engine::Engine;
use crate::io::output::Sink;

/// The fields of a [`ContainerSpec`] from which a [`Setup`] is built.
#[derive(Debug)]
pub(super) struct GuestSpec {
    pub(super) args: Vec<String>,
    pub(super) env: Arc<[(String, String)]>,
    pub(super) mounts: Vec<Mount>,
    pub(super) scratch: Vec<Scratch>,
    pub(super) image: Vec<ImageDir>,
    pub(super) api_access: Option<String>,
    pub(super) extended_resources: Vec<String>,
    pub(super) working_dir: Option<String>,
    pub(super) about: PodInfo,
    pub(super) stores: Option<PathBuf>,
    pub(super) cluster_buckets: bool,
    pub(super) spin: Option<Arc<SpinComponent>>,
}

impl From<ContainerSpec> for GuestSpec {
    fn from(spec: ContainerSpec) -> Self {
        Self {
            args: spec.args,
            env: spec.env,
            mounts: spec.mounts,
            scratch: spec.scratch,
            image: spec.image,
            api_access: spec.api_access,
            extended_resources: spec.extended_resources,
            working_dir: spec.working_dir,
            about: PodInfo { node: spec.node, container: spec.name, labels: spec.labels },
            stores: spec.stores,
            cluster_buckets: spec.cluster_buckets,
            spin: spec.spin,
        }
    }
}

impl GuestSpec {
    /// Adds the services of the node and the container's own network, accounts and log.
    pub(super) fn into_setup(self, engine: &Engine, net: &PodNet, shared: &Shared, sink: &Sink) -> Setup {
        let sink = sink.clone();
        Setup {
            args: self.args,
            env: self.env,
            mounts: self.mounts,
            scratch: self.scratch,
            image: self.image,
            cluster_api: engine.cluster_api().filter(|_| self.api_access.is_some()).cloned(),
            api_access: self.api_access.and_then(|path| Some((path, engine.api_access()?.clone()))),
            hardware: engine.hardware(&self.extended_resources),
            scope: shared.scope.clone(),
            working_dir: self.working_dir,
            net: net.clone(),
            about: self.about,
            stores: self.stores,
            buckets: engine.buckets().filter(|_| self.cluster_buckets).cloned(),
            spin: self.spin,
            notes: Arc::new(move |line| sink.note(line)),
            spans: engine.spans().clone(),
            accounts: shared.accounts.clone(),
        }
    }
}
