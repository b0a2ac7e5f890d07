//! Interface to the API server for guests that call it through `dhow:kubernetes`. The embedder implements it.

pub(crate) mod caller;

use std::fmt;
use std::pin::Pin;

use dhow_types::Uid;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// What the API answers: an object or a list, as JSON.
pub type ApiAnswer = Pin<Box<dyn Future<Output = Result<String, ApiFailure>> + Send>>;

/// Why there is no answer, in the terms of the API's `Status`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiFailure {
    pub code: u16,
    pub reason: String,
    pub message: String,
}

impl ApiFailure {
    pub fn new(code: u16, reason: &str, message: impl Into<String>) -> Self {
        Self { code, reason: reason.to_owned(), message: message.into() }
    }
}

/// A kind of objects, as the API's paths name it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiKind {
    pub group: String,
    pub version: String,
    pub plural: String,
}

/// Which objects of a kind are meant; without a namespace those of all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ApiSelection {
    pub namespace: Option<String>,
    /// A label selector.
    pub labels: String,
    /// A field selector.
    pub fields: String,
}

/// What of an object is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApiPart {
    /// All but its status.
    Object,
    Status,
}

/// A request for one answer. Objects and options are JSON of the guest's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ApiCall {
    Get { namespace: Option<String>, name: String },
    List(ApiSelection),
    Create { object: String, manager: String },
    Update { object: String, part: ApiPart, manager: String },
    Apply { object: String, part: ApiPart, manager: String, force: bool },
    Delete { namespace: Option<String>, name: String, options: Option<String> },
}

/// What happened to the objects of a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ApiEvent {
    /// All are told anew from here on.
    Restarted,
    Applied(String),
    Deleted(String),
    /// All have been told.
    Synced,
}

/// The events of a watch; the last one may be the reason why there are no more.
#[derive(Debug)]
pub struct ApiWatch {
    pub events: mpsc::Receiver<Result<ApiEvent, ApiFailure>>,
    /// Finds the events, and ends with this value.
    pub source: JoinSet<()>,
}

/// Who calls the API. A call whose answer is dropped may have been made or not.
pub trait ClusterApi: fmt::Debug + Send + Sync {
    /// Makes a call with the rights of a Pod's service account.
    fn call(&self, pod: &Uid, kind: &ApiKind, call: ApiCall) -> ApiAnswer;
    /// Begins to watch with these rights.
    fn watch(&self, pod: &Uid, kind: &ApiKind, selection: ApiSelection) -> ApiWatch;
}
