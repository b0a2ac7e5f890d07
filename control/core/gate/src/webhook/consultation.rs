//! The results of policies and webhooks collected so far for one write.

use super::config::Webhooks;
use crate::access::user::User;
use crate::dynamic_admission::{Operation, Request};
use crate::policies::{Findings, Policies, PolicyContext, Round};
use crate::view::View;
use dhow_api::Tree;
use dhow_api::kinds::{Conversions, Kind, Kinds};
use dhow_api::status::ApiError;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Which webhooks are asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Those that may change the object, one after the other.
    Mutate,
    /// Of those the ones that have to look again, by their places.
    MutateAgain(BTreeSet<usize>),
    /// Those that may only refuse it, side by side.
    Validate,
}

/// What has to be asked before a plan can be made.
#[derive(Clone, Debug, PartialEq)]
pub struct Question {
    /// Which webhooks are asked.
    pub phase: Phase,
    /// What about.
    pub request: Request,
}

/// What has come of a question that was not refused.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Verdict {
    /// The object as it is now.
    pub object: Tree,
    /// The webhooks that have to look again, for others have changed the object since.
    pub again: BTreeSet<usize>,
    /// Those that want to look again if anybody else changes it.
    pub watching: BTreeSet<usize>,
    /// Sentences for `Warning` headers.
    pub warnings: Vec<String>,
    /// What the audit log is to say.
    pub annotations: Vec<(String, String)>,
}

/// Whom a write is put before: policies, which say at once what they think, and webhooks, with the questions to them and their
/// verdicts. A plan that needs another verdict fails; whoever plans looks for the open question before it looks at the plan.
pub struct Consultation {
    /// Those who are asked.
    pub webhooks: Arc<Webhooks>,
    policies: Arc<Policies>,
    /// The kinds that there are.
    pub kinds: Kinds,
    /// Who asks for the write if no user does.
    part: User,
    verdicts: RefCell<Vec<(Question, Verdict)>>,
    open: Cell<Option<Box<Question>>>,
    /// What policies have said beside their decisions.
    findings: RefCell<Findings>,
}

impl Consultation {
    /// Nothing has been asked yet.
    pub fn new(webhooks: Arc<Webhooks>, policies: Arc<Policies>, kinds: Kinds, part: User) -> Consultation {
        let (verdicts, open, findings) = Default::default();
        Consultation { webhooks, policies, kinds, part, verdicts, open, findings }
    }

    /// Takes the question that the last plan could not do without.
    pub fn take_open(&self) -> Option<Box<Question>> {
        self.open.take()
    }

    /// Keeps a verdict for the next plan.
    pub fn answer(&self, question: Question, verdict: Verdict) {
        self.verdicts.borrow_mut().push((question, verdict));
    }

    /// Drops the verdicts, after the stored object that they are about has changed.
    pub fn forget(&self) {
        self.verdicts.borrow_mut().clear();
    }

    /// The warnings of the verdicts, each once.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings: Vec<String> = Vec::new();
        let verdicts = self.verdicts.borrow();
        let findings = self.findings.borrow();
        for warning in findings.warnings.iter().chain(verdicts.iter().flat_map(|(_, verdict)| &verdict.warnings)) {
            if !warnings.contains(warning) {
                warnings.push(warning.clone());
            }
        }
        warnings
    }

    /// What policies want the audit log to say.
    pub fn annotations(&self) -> Vec<(String, String)> {
        self.findings.borrow().annotations.clone()
    }

    /// Whether anybody may have something to say about such requests.
    pub(crate) fn concerns(&self, operation: Operation, kind: &Kind, below: &str) -> bool {
        self.webhooks.may_match(operation, kind, below, &self.kinds)
            || self.policies.may_match(operation, kind, below, &self.kinds)
    }

    /// Lets policies change the object of a request.
    pub(crate) fn change(
        &self,
        request: &mut Request,
        view: &dyn View,
        conversions: &Conversions,
        round: Round,
    ) -> Result<(), ApiError> {
        let world = PolicyContext { kinds: &self.kinds, view, conversions };
        request.object = self.policies.mutate(request.clone(), world, round)?;
        Ok(())
    }

    /// Asks policies whether a request may pass.
    pub fn judge(&self, request: &Request, view: &dyn View, conversions: &Conversions) -> Result<(), ApiError> {
        let (findings, verdict) =
            self.policies.validate(request, PolicyContext { kinds: &self.kinds, view, conversions });
        // What they have said of an earlier plan counts no more.
        *self.findings.borrow_mut() = findings;
        verdict
    }

    /// Who asks, as webhooks are told.
    pub(crate) fn user(&self, user: Option<&User>) -> Tree {
        user.unwrap_or(&self.part).info()
    }

    pub(crate) fn verdict(&self, phase: Phase, request: Request) -> Result<Verdict, ApiError> {
        if !self.webhooks.may_match(request.operation, &request.kind, request.below(), &self.kinds) {
            return Ok(Verdict { object: request.object, ..Verdict::default() });
        }
        let question = Question { phase, request };
        let verdicts = self.verdicts.borrow();
        if let Some((_, verdict)) = verdicts.iter().find(|(asked, _)| *asked == question) {
            return Ok(verdict.clone());
        }
        self.open.set(Some(Box::new(question)));
        Err(ApiError::internal("webhooks have not been called yet"))
    }
}
