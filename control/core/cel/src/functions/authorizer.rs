//! `authorizer.group('apps').resource('deployments').namespace('default').check('create').allowed()`

use super::{Opaque, Row};
use crate::value::Value;
use crate::{Error, failed, no_overload};
use dhow_api::validate;
use std::fmt;

/// Whoever knows what somebody may do.
pub trait Authorizer {
    /// Answers a question.
    fn decide(&self, question: &Question) -> Decision;
}

/// May somebody do something?
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Question {
    /// Who.
    pub who: Subject,
    /// The verb, or the method in small letters for a path.
    pub verb: String,
    /// A path that is no resource; empty for a resource.
    pub path: String,
    /// The API group.
    pub group: String,
    /// `pods`
    pub resource: String,
    /// `log`
    pub subresource: String,
    /// Empty for all of them and for cluster scope.
    pub namespace: String,
    /// Empty for all objects.
    pub name: String,
}

/// Who is asked about.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Subject {
    /// The one whose request it is.
    #[default]
    Caller,
    /// A service account.
    ServiceAccount {
        /// Its namespace.
        namespace: String,
        /// Its name.
        name: String,
    },
}

/// An answer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    /// Whether it is allowed.
    pub allowed: bool,
    /// Why.
    pub reason: String,
    /// What went wrong, if anything did.
    pub error: Option<String>,
}

/// An authorization check that is built up call by call.
#[derive(Clone)]
pub struct AuthorizerCheck<'a> {
    by: &'a dyn Authorizer,
    question: Question,
    step: Step,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Nothing,
    Path,
    Group,
    Resource,
}

impl<'a> AuthorizerCheck<'a> {
    pub(super) fn nothing(by: &'a dyn Authorizer) -> AuthorizerCheck<'a> {
        AuthorizerCheck { by, question: Question::default(), step: Step::Nothing }
    }

    /// The question about the resource of a request.
    pub(crate) fn about(by: &'a dyn Authorizer, question: Question) -> AuthorizerCheck<'a> {
        AuthorizerCheck { by, question, step: Step::Resource }
    }

    pub(super) fn type_name(&self) -> &'static str {
        match self.step {
            Step::Nothing => "kubernetes.authorization.Authorizer",
            Step::Path => "kubernetes.authorization.PathCheck",
            Step::Group => "kubernetes.authorization.GroupCheck",
            Step::Resource => "kubernetes.authorization.ResourceCheck",
        }
    }
}

impl fmt::Debug for AuthorizerCheck<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.question)
    }
}

impl<'a> Value<'a> {
    /// The value `authorizer.requestResource`.
    pub fn resource_check(authorizer: &'a dyn Authorizer, question: Question) -> Value<'a> {
        Value::opaque(Opaque::AuthorizerCheck(AuthorizerCheck::about(authorizer, question)))
    }
}

macro_rules! check {
    ($name:literal) => {
        concat!("kubernetes.authorization.", $name)
    };
}

const OF_RESOURCES: &[&str] = &[concat!(".", check!("ResourceCheck"), ", string -> ", check!("ResourceCheck"))];

pub(super) const ROWS: &[Row] = &[
    ("path", &[concat!(".", check!("Authorizer"), ", string -> ", check!("PathCheck"))], |args, _| {
        ask(args, Step::Nothing, Step::Path, |question, path| question.path = path)
    }),
    ("group", &[concat!(".", check!("Authorizer"), ", string -> ", check!("GroupCheck"))], |args, _| {
        ask(args, Step::Nothing, Step::Group, |question, group| question.group = group)
    }),
    (
        "serviceAccount",
        &[concat!(".", check!("Authorizer"), ", string, string -> ", check!("Authorizer"))],
        |args, _| {
            let [Value::Opaque(opaque), Value::String(namespace), Value::String(name)] = args else {
                return Err(no_overload());
            };
            let Opaque::AuthorizerCheck(asked) = &**opaque else { return Err(no_overload()) };
            if !validate::dns1123_subdomain(name).is_empty() {
                return Err(failed("Invalid service account name"));
            }
            if !validate::dns1123_label(namespace).is_empty() {
                return Err(failed("Invalid service account namespace"));
            }
            let mut asked = asked.clone();
            asked.question.who = Subject::ServiceAccount { namespace: (**namespace).into(), name: (**name).into() };
            Ok(Value::opaque(Opaque::AuthorizerCheck(asked)))
        },
    ),
    ("resource", &[concat!(".", check!("GroupCheck"), ", string -> ", check!("ResourceCheck"))], |args, _| {
        ask(args, Step::Group, Step::Resource, |question, resource| question.resource = resource)
    }),
    ("subresource", OF_RESOURCES, |args, _| {
        ask(args, Step::Resource, Step::Resource, |question, subresource| question.subresource = subresource)
    }),
    ("namespace", OF_RESOURCES, |args, _| {
        ask(args, Step::Resource, Step::Resource, |question, namespace| question.namespace = namespace)
    }),
    ("name", OF_RESOURCES, |args, _| ask(args, Step::Resource, Step::Resource, |question, name| question.name = name)),
    // No role speaks of selectors: who may list some may list all.
    ("fieldSelector", OF_RESOURCES, |args, _| ask(args, Step::Resource, Step::Resource, |_, _| {})),
    ("labelSelector", OF_RESOURCES, |args, _| ask(args, Step::Resource, Step::Resource, |_, _| {})),
    (
        "check",
        &[
            concat!(".", check!("PathCheck"), ", string -> ", check!("Decision")),
            concat!(".", check!("ResourceCheck"), ", string -> ", check!("Decision")),
        ],
        |args, _| {
            let [Value::Opaque(opaque), Value::String(verb)] = args else { return Err(no_overload()) };
            let Opaque::AuthorizerCheck(asked) = &**opaque else { return Err(no_overload()) };
            let question = Question { verb: (**verb).into(), ..asked.question.clone() };
            Ok(Value::opaque(Opaque::Decision(asked.by.decide(&question))))
        },
    ),
    ("allowed", &[concat!(".", check!("Decision"), " -> bool")], |args, _| {
        decision(args, |decision| Value::Bool(decision.allowed))
    }),
    ("errored", &[concat!(".", check!("Decision"), " -> bool")], |args, _| {
        decision(args, |decision| Value::Bool(decision.error.is_some()))
    }),
    ("error", &[concat!(".", check!("Decision"), " -> string")], |args, _| {
        decision(args, |decision| Value::made(decision.error.clone().unwrap_or_default()))
    }),
    ("reason", &[concat!(".", check!("Decision"), " -> string")], |args, _| {
        decision(args, |decision| Value::made(decision.reason.as_str()))
    }),
];

/// Takes the next step of a question.
fn ask<'a>(args: &[Value<'a>], from: Step, to: Step, set: fn(&mut Question, String)) -> Result<Value<'a>, Error> {
    let [Value::Opaque(opaque), Value::String(text)] = args else { return Err(no_overload()) };
    let Opaque::AuthorizerCheck(asked) = &**opaque else { return Err(no_overload()) };
    if asked.step != from {
        return Err(no_overload());
    }
    if text.trim().is_empty() && (to == Step::Path || from == Step::Group) {
        return Err(failed(if to == Step::Path { "path must not be empty" } else { "resource must not be empty" }));
    }
    let mut asked = AuthorizerCheck { step: to, ..asked.clone() };
    set(&mut asked.question, (**text).into());
    Ok(Value::opaque(Opaque::AuthorizerCheck(asked)))
}

fn decision<'a>(args: &[Value<'a>], read: fn(&Decision) -> Value<'a>) -> Result<Value<'a>, Error> {
    match args {
        [Value::Opaque(opaque)] => match &**opaque {
            Opaque::Decision(decision) => Ok(read(decision)),
            _ => Err(no_overload()),
        },
        _ => Err(no_overload()),
    }
}
