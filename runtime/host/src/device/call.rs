//! The context that a function of an interface gets with each call.

use std::any::Any;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use dhow_switch::{PodIdentity, PodNet};

use super::Granted;
use super::handler::VALUES_MAX;
use super::scope::{ContainerScope, Scope};
use crate::pod::StopNotice;

/// The container that calls a function. The node supplies these names, so a program cannot forge them.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Caller {
    /// The Pod's namespace.
    pub namespace: String,
    /// The Pod's name.
    pub pod: String,
    /// The Pod's `metadata.uid`, by which [`EventQueue::send`](crate::EventQueue::send) addresses it.
    pub uid: String,
    /// The container's name.
    pub container: String,
}

/// The reason why the node refused or abandoned a call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CallFailure {
    /// The container requests none of the interface's extended resources.
    #[error("access denied: add `{resource}: 1` to the container's `resources.limits`")]
    Denied {
        /// The interface's first extended resource.
        resource: String,
    },
    /// The function exceeded this time limit. Its future is dropped.
    #[error("the device's function did not return within {0:?}")]
    TimedOut(Duration),
    /// The function panicked.
    #[error("the device's function panicked")]
    Panicked,
    /// The arguments or the result exceed the limit.
    #[error("the arguments or the result of the call exceed {VALUES_MAX} values or bytes")]
    TooLarge,
}

/// One call of a function of an [`Interface`](crate::Interface). Cheap to clone.
#[derive(Clone)]
pub struct Call(pub(super) Arc<Origin>);

pub(super) struct Origin {
    caller: Caller,
    granted: Vec<Granted>,
    scope: Arc<ContainerScope>,
    pub(super) stop: Arc<StopNotice>,
    /// See [`PodNet::lifetime`].
    pub(super) pod_lifetime: Weak<dyn Any + Send + Sync>,
}

impl Call {
    pub(crate) fn new(
        net: &PodNet,
        container: &str,
        granted: &[Granted],
        scope: Arc<ContainerScope>,
        stop: Arc<StopNotice>,
    ) -> Self {
        let PodIdentity { namespace, name, uid, .. } = net.identity();
        let caller = Caller {
            namespace: namespace.clone(),
            pod: name.clone(),
            uid: uid.to_string(),
            container: container.to_owned(),
        };
        Self(Arc::new(Origin { caller, granted: granted.to_vec(), scope, stop, pod_lifetime: net.lifetime() }))
    }

    /// Returns the names of the calling container and its Pod.
    pub fn caller(&self) -> &Caller {
        &self.0.caller
    }

    /// Returns the extended resources of this node's interfaces that the container requests.
    pub fn resources(&self) -> impl Iterator<Item = &str> {
        self.0.granted.iter().map(|granted| &*granted.resource)
    }

    /// Returns whether `resource` is among its [`resources`](Self::resources).
    pub fn has(&self, resource: &str) -> bool {
        self.resources().any(|granted| granted == resource)
    }

    /// Returns the numbers, from 0, of the units of `resource` that the Pod holds. No other Pod has them meanwhile. The
    /// list is empty unless this container requests the resource.
    pub fn units(&self, resource: &str) -> Vec<u16> {
        let units = self.0.scope.pod.units.iter().filter(|(name, _)| name == resource && self.has(resource));
        units.map(|(_, number)| *number).collect()
    }

    /// Returns the state of this run of the container. All its instances and `exec` commands share it.
    pub fn container(&self) -> &Scope {
        &self.0.scope.own
    }

    /// Returns the state of the Pod. All its containers share it, across their restarts.
    pub fn pod(&self) -> &Scope {
        &self.0.scope.pod.own
    }

    /// Waits until the container has been asked to stop.
    pub async fn stopping(&self) {
        self.0.stop.given().await;
    }
}

impl fmt::Debug for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Call").field("caller", self.caller()).finish_non_exhaustive()
    }
}
