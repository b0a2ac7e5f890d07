//! The admission request that webhooks and policies evaluate.

use crate::access::user::User;
use crate::request::{Query, ResourceRequest};
use dhow_api::Tree;
use dhow_api::kinds::{Kind, Subresource};
use serde_json::json;

/// What is to be done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// A new object, or a POST below one.
    Create,
    /// Another form of an object.
    Update,
    /// The end of an object.
    Delete,
    /// A stream to a pod, or a request that is passed on.
    Connect,
}

impl Operation {
    /// The name in rules and reviews.
    pub fn name(self) -> &'static str {
        match self {
            Operation::Create => "CREATE",
            Operation::Update => "UPDATE",
            Operation::Delete => "DELETE",
            Operation::Connect => "CONNECT",
        }
    }
}

/// A request, all objects in the form in which it has them.
#[derive(Clone, Debug, PartialEq)]
pub struct Request {
    /// What is to be done.
    pub operation: Operation,
    /// The kind of the endpoint.
    pub kind: Kind,
    /// What hangs below the object, if the request is about that.
    pub subresource: Option<Subresource>,
    /// The namespace; that of a namespace is its own name.
    pub namespace: String,
    /// Empty for a new object whose name is not chosen yet.
    pub name: String,
    /// The object as it is to be; null if it goes.
    pub object: Tree,
    /// The object as it is; null if there is none.
    pub old: Tree,
    /// `CreateOptions` and the like.
    pub options: Tree,
    /// Whether nothing will be written.
    pub dry_run: bool,
    /// Who asks: a `UserInfo`.
    pub user: Tree,
}

impl Request {
    /// A stream to something, or a request that is passed on. Its object is what the query says: a `PodExecOptions`, …
    pub fn connect(
        user: &User,
        kind: &Kind,
        target: &ResourceRequest,
        subresource: Subresource,
        query: &Query<'_>,
    ) -> Request {
        let (_, version, type_name) = subresource.response(kind);
        let mut object = json!({"kind": type_name, "apiVersion": version});
        for flag in ["stdin", "stdout", "stderr", "tty"].into_iter().filter(|flag| query.is_true(flag)) {
            object[flag] = true.into();
        }
        if let Some(container) = query.non_empty("container") {
            object["container"] = container.into();
        }
        let command: Vec<&str> = query.all("command").collect();
        if !command.is_empty() {
            object["command"] = json!(command);
        }
        Request {
            operation: Operation::Connect,
            kind: kind.clone(),
            subresource: Some(subresource),
            namespace: target.namespace.clone(),
            name: target.name.clone(),
            object,
            old: Tree::Null,
            options: Tree::Null,
            dry_run: false,
            user: user.info(),
        }
    }

    /// The sub-resource's name, or nothing.
    pub(crate) fn below(&self) -> &'static str {
        self.subresource.map_or("", Subresource::name)
    }

    /// Whether it is about an object of the kind, not about something that hangs below it and has a type of its own.
    pub(super) fn is_of_kind(&self) -> bool {
        self.subresource.is_none_or(|sub| sub.response(&self.kind).2 == self.kind.kind())
    }
}
