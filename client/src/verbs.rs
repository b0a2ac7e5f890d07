//! The verbs of the Kubernetes API: get, create, update, patch, delete and watch, with JSON trees.

use crate::conn::{Client, accepted};
use crate::{ClientError, Watcher};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::Method;
use serde::de::DeserializeOwned;
use serde_json::Value as Tree;

/// How a patch is meant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatchType {
    /// RFC 6902.
    Json,
    /// RFC 7386.
    Merge,
    /// Kubernetes' strategic merge patch.
    Strategic,
}

impl PatchType {
    fn content_type(self) -> &'static str {
        match self {
            Self::Json => "application/json-patch+json",
            Self::Merge => "application/merge-patch+json",
            Self::Strategic => "application/strategic-merge-patch+json",
        }
    }
}

impl Client {
    /// Reads one object, list, or document.
    pub async fn get(&self, path: &str) -> Result<Tree, ClientError> {
        self.get_as(path, "application/json").await
    }

    /// Reads what is at `path` in another JSON form than the object's own, such as a `Table`.
    pub fn get_as<'a>(&'a self, path: &'a str, accept: &'a str) -> BoxFuture<'a, Result<Tree, ClientError>> {
        Box::pin(async move { self.decode(&self.read(path, accept).await?) })
    }

    /// Creates an object in the collection at `path`.
    pub async fn create(&self, path: &str, tree: &Tree) -> Result<Tree, ClientError> {
        self.json(Method::POST, path, Some(("application/json", encode(tree)))).await
    }

    /// Replaces the object at `path`.
    pub async fn update(&self, path: &str, tree: &Tree) -> Result<Tree, ClientError> {
        self.json(Method::PUT, path, Some(("application/json", encode(tree)))).await
    }

    /// Patches the object at `path`.
    pub async fn patch(&self, path: &str, kind: PatchType, patch: &Tree) -> Result<Tree, ClientError> {
        self.json(Method::PATCH, path, Some((kind.content_type(), encode(patch)))).await
    }

    /// Deletes the object or the collection at `path`, with `DeleteOptions` if given.
    pub async fn delete(&self, path: &str, options: Option<&Tree>) -> Result<Tree, ClientError> {
        self.json(Method::DELETE, path, options.map(|tree| ("application/json", encode(tree)))).await
    }

    /// Lists the collection at `path` (selectors in its query), then watches it, for ever.
    pub fn watch(&self, path: &str) -> Watcher {
        self.watch_as(path, |tree| tree["metadata"]["resourceVersion"].as_str())
    }

    /// The same, with objects of a known type, which say by `revision_of` what their `resourceVersion` is.
    pub fn watch_as<T: DeserializeOwned>(&self, path: &str, revision_of: fn(&T) -> Option<&str>) -> Watcher<T> {
        Watcher::new(self.clone(), path, revision_of)
    }

    /// Sends a request and decodes a JSON answer; fails as [`Client::text`] does.
    pub fn json<'a>(
        &'a self,
        method: Method,
        path: &'a str,
        body: Option<(&'a str, Bytes)>,
    ) -> BoxFuture<'a, Result<Tree, ClientError>> {
        Box::pin(async move { self.decode(&self.text(method, path, body).await?) })
    }

    /// Sends a request and gives the JSON text of the answer; a refusal is [`ClientError::Api`], a broken connection under
    /// what is no GET is [`ClientError::Unanswered`].
    pub async fn text(&self, method: Method, path: &str, body: Option<(&str, Bytes)>) -> Result<Bytes, ClientError> {
        if method == Method::GET {
            return self.read(path, "application/json").await;
        }
        let response = self.request(method, path, "application/json", body).await.map_err(|err| match err {
            ClientError::Http { .. } | ClientError::Body { .. } => ClientError::Unanswered(Box::new(err)),
            err => err,
        })?;
        accepted(response)
    }
}

fn encode(tree: &Tree) -> Bytes {
    Bytes::from(serde_json::to_vec(tree).expect("a JSON tree has string keys"))
}
