//! Inputs and outputs of the controllers: changes, results of writes, and the writes themselves.

use crate::controllers::CertificateOrder;
use crate::metrics::{Answer, Question};
use dhow_api::Tree;
use dhow_replication::transfer::Transfer;
use dhow_state::{Change, Object};
use dhow_types::{NodeName, Revision, Time, Uid};
use std::fmt;
use std::sync::{Arc, OnceLock};

/// Names one write, so that its result finds the controller that asked for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WriteId(pub u64);

impl fmt::Display for WriteId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// An input of the controllers.
#[derive(Clone, Debug)]
pub enum In {
    /// An object changed. Changes come in the order of their revisions, each once. Before [`In::Synced`] each object
    /// that exists comes as a change without `old`, in any order.
    Changed(Arc<Change>),
    /// The initial state has been given completely; from here on the controllers act.
    Synced,
    /// A write has been carried out or refused. Every [`Out::Write`] is answered exactly once.
    Written {
        /// The write that is answered.
        id: WriteId,
        /// The revision that the write made (`None` when nothing had to change), or why it was refused.
        result: Result<Option<Revision>, WriteFault>,
    },
    /// The answer to an [`Out::Measure`].
    Measured {
        /// The question that is answered.
        question: Question,
        /// The values, or why there are none.
        answer: Answer,
    },
    /// A node that had a link to this control node, or whose agent has stopped, is silent while others are heard. Unless
    /// its lease or its status says otherwise, it counts as lost at once. Repeat the report, with the same `since`, while
    /// the silence lasts.
    Silent {
        /// The node.
        node: NodeName,
        /// Since when nothing comes from it.
        since: Time,
    },
}

/// Why a write was refused: one variant for each thing that a controller does differently.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteFault {
    /// The object changed since the write was decided.
    #[error("the object changed after the write was planned")]
    Conflict,
    /// The object, or the namespace it would live in, does not exist.
    #[error("the object does not exist")]
    NotFound,
    /// An object of that name exists.
    #[error("an object with that name already exists")]
    AlreadyExists,
    /// The API refuses the content; the text is the Status message.
    #[error("{0}")]
    Invalid(String),
    /// A node has answered, and lacks the data of a snapshot.
    #[error("{0}")]
    SnapshotMissing(String),
    /// Anything else, such as a store without a leader.
    #[error("{0}")]
    Other(String),
}

/// An output of the controllers.
#[derive(Clone, Debug)]
pub enum Out {
    /// Carry out a write through the API's usual path (defaults, admission, validation) and answer with
    /// [`In::Written`].
    Write {
        /// Comes back with the result.
        id: WriteId,
        /// The controller that asks, as Kubernetes names it (`replicaset-controller`).
        by: &'static str,
        /// Whose share of the concurrent writes it uses: a namespace, the cluster (empty), the scheduler or the events.
        owner: Arc<str>,
        /// The number of ordinary writes that it counts as, based on the size of its object.
        weight: usize,
        /// The write.
        write: Write,
    },
    /// Find out what something uses or does now, and answer with [`In::Measured`].
    Measure {
        /// The namespace that asks.
        owner: Arc<str>,
        /// What is to be found out.
        question: Question,
    },
}

/// What happens to the dependents of a deleted object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Propagation {
    /// They are collected afterwards.
    Background,
    /// They lose their owner reference and stay.
    Orphan,
    /// They go first.
    Foreground,
}

/// Why a pod is deleted that could have gone on. Jobs tell such an end from a failure of the program by it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Disruption {
    /// One word.
    pub reason: &'static str,
    /// A sentence.
    pub message: String,
}

/// One write to the API.
#[derive(Clone, Debug)]
pub enum Write {
    /// Create an object; the tree carries `apiVersion`, `kind`, name and namespace.
    Create {
        /// The new object.
        tree: Tree,
    },
    /// Copy or remove data on the nodes, which may take long, and make another write if that succeeds.
    AfterTransfer {
        /// The work on the nodes. It is repeated if the write fails.
        transfer: Box<Transfer>,
        /// The write that records the result.
        then: Box<Write>,
    },
    /// Create one of several objects that differ in nothing but their names.
    CreateLike {
        /// What they are; one for all of them.
        series: Arc<Series>,
        /// This one's name.
        name: Arc<str>,
    },
    /// Replace an object; the tree carries the `resourceVersion` that the decision was made on.
    Update {
        /// The whole object.
        tree: Tree,
    },
    /// Replace an object's status; the tree carries the `resourceVersion` that the decision was made on.
    UpdateStatus {
        /// The whole object.
        tree: Tree,
    },
    /// Give the containers of a pod that runs other requests (the `resize` subresource); the tree carries the
    /// `resourceVersion` that the decision was made on.
    Resize {
        /// The whole pod.
        tree: Tree,
    },
    /// Set the number of replicas of a workload (the `scale` subresource).
    Scale {
        /// Plural and group.
        resource: Arc<str>,
        /// The version whose `scale` paths apply.
        api_version: String,
        /// The workload's namespace.
        namespace: Arc<str>,
        /// The workload's name.
        name: Arc<str>,
        /// The new number.
        replicas: i64,
    },
    /// Replace a Secret of type `kubernetes.io/service-account-token`, with the token of its service account added as
    /// `data.token`. The tree carries the `resourceVersion` that the decision was made on.
    SignToken {
        /// The whole Secret; its annotations name the account.
        tree: Tree,
    },
    /// Approve a request for a kubelet's client certificate if its requester may have that without anybody's say; refused
    /// otherwise. The tree carries the `resourceVersion` that the decision was made on.
    ApproveCertificate {
        /// The whole request.
        tree: Tree,
    },
    /// Sign an approved request for a certificate, or say in its status why it cannot be signed. The tree carries the
    /// `resourceVersion` that the decision was made on.
    SignCertificate {
        /// The whole request.
        tree: Tree,
    },
    /// Get a certificate from an ACME authority, which takes minutes if a host is not reached. Each step is written down by
    /// [`CertificateOrder::record`], the failure too: the write fails only if the API refuses that.
    OrderCertificate {
        /// What to order.
        order: Arc<CertificateOrder>,
    },
    /// Delete an object as a client would: finalizers and grace periods are honoured.
    Delete {
        /// Plural and group, `pods` or `deployments.apps`.
        resource: Arc<str>,
        /// Empty for cluster scope.
        namespace: Arc<str>,
        /// The object's name.
        name: Arc<str>,
        /// Precondition: this life of the object.
        uid: Uid,
        /// Grace period; `None` is the object's own.
        grace_s: Option<i64>,
        /// What happens to dependents.
        propagation: Propagation,
        /// Why a pod has to go that could have gone on.
        disruption: Option<Disruption>,
    },
    /// Bind a pod to a node (the `binding` subresource: sets `spec.nodeName` and the condition `PodScheduled`).
    Bind {
        /// The pod's namespace.
        namespace: Arc<str>,
        /// The pod's name.
        pod: Arc<str>,
        /// Precondition: this life of the pod.
        uid: Uid,
        /// The node.
        node: NodeName,
    },
    /// Delete a pod if its disruption budgets allow that (the `eviction` subresource).
    Evict {
        /// The pod's namespace.
        namespace: Arc<str>,
        /// The pod's name.
        pod: Arc<str>,
        /// Precondition: this life of the pod.
        uid: Uid,
    },
    /// Replace a namespace's `spec.finalizers` (the `finalize` subresource), after deleting the objects that aggregated
    /// API servers hold in the namespace. Refused while any of those remain.
    Finalize {
        /// The whole namespace; carries its `resourceVersion`.
        tree: Tree,
    },
    /// Take away an object that is marked for deletion and has no finalizer left.
    Remove {
        /// Plural and group.
        resource: Arc<str>,
        /// Empty for cluster scope.
        namespace: Arc<str>,
        /// The object's name.
        name: Arc<str>,
        /// Precondition: this life of the object.
        uid: Uid,
    },
    /// Record an event: create it, or replace the event of the same name (its `count` has grown). Carries no
    /// `resourceVersion`.
    Event {
        /// A core/v1 Event.
        tree: Tree,
    },
}

/// New objects that differ in nothing but their names.
#[derive(Debug)]
pub struct Series {
    /// One of them, its name left empty; carries `apiVersion`, `kind` and namespace.
    pub tree: Tree,
    /// The first of them as it was stored, kept by the shell: it makes the others from it.
    pub first: OnceLock<Object>,
}
