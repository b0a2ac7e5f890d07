//! The CEL variables of an admission request.

use super::request::Request;
use super::review::admission_review;
use crate::access::authorize::authorize;
use crate::access::user::User;
use crate::request::{RequestInfo, ResourceRequest, Target, Verb};
use crate::view::View;
use dhow_api::kinds::{Conversions, Kind};
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_cel::admission::Input;
use dhow_cel::{Authorizer, Decision, Question, Subject};
use dhow_state::Key;

/// The values of the variables, for whoever sees the object as a certain kind.
pub(crate) struct Variables {
    object: Tree,
    old: Tree,
    request: Tree,
    namespace: Tree,
}

impl Variables {
    pub(crate) fn new(
        request: &Request,
        seen: &Kind,
        view: &dyn View,
        conversions: &Conversions,
    ) -> Result<Variables, ApiError> {
        let mut asked =
            meta::remove(&mut admission_review(request, seen, conversions, "v1", "")?, "request").unwrap_or_default();
        let [object, old] = ["object", "oldObject"].map(|field| meta::remove(&mut asked, field).unwrap_or_default());
        // A namespace is in none.
        let is_inside = !request.namespace.is_empty() && request.kind.resource() != "namespaces";
        let namespace = is_inside.then(|| view.get(&Key::new("namespaces", "", request.namespace.as_str()))).flatten();
        Ok(Variables {
            object,
            old,
            request: asked,
            namespace: namespace.map(|found| found.tree()).unwrap_or_default(),
        })
    }

    pub(crate) fn object(&self) -> &Tree {
        &self.object
    }

    /// Evaluates something with these values, with `params`, and with what the user of the request may do.
    pub(crate) fn with<T>(&self, params: &Tree, view: &dyn View, evaluate: impl FnOnce(&Input<'_>) -> T) -> T {
        let authorizer = UserAuthorizer { user: User::read(&self.request["userInfo"]), view };
        let Variables { object, old, request, namespace } = self;
        evaluate(&Input { object, old, request, namespace, params, authorizer: &authorizer })
    }
}

/// Answers the `authorizer` checks of CEL expressions.
struct UserAuthorizer<'a> {
    user: User,
    view: &'a dyn View,
}

impl Authorizer for UserAuthorizer<'_> {
    fn decide(&self, question: &Question) -> Decision {
        let other;
        let user = match &question.who {
            Subject::Caller => &self.user,
            Subject::ServiceAccount { namespace, name } => {
                other = User::service_account(namespace, name);
                &other
            }
        };
        let target = if question.path.is_empty() {
            Target::Resource(ResourceRequest {
                group: question.group.clone(),
                namespace: question.namespace.clone(),
                resource: question.resource.clone(),
                name: question.name.clone(),
                subresource: question.subresource.clone(),
                ..ResourceRequest::default()
            })
        } else {
            Target::Path(question.path.clone())
        };
        let info = RequestInfo { verb: Verb::named(&question.verb), method: question.verb.clone(), target };
        match authorize(user, &info, self.view) {
            Ok(()) => Decision { allowed: true, ..Decision::default() },
            Err(error) => Decision { allowed: false, reason: error.message, error: None },
        }
    }
}
