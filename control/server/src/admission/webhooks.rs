//! Calls admission webhooks for the writes that the gate plans.

use crate::admission::Admission;
use crate::admission::versions::{convert_open, with_conversions};
use crate::audit;
use crate::clock::seed;
use crate::store::Store;
use dhow_api::Tree;
use dhow_api::kinds::{Conversions, Kind, Kinds, Subresource};
use dhow_api::status::ApiError;
use dhow_gate::user::{SERVICE_ACCOUNT_PREFIX, SERVICE_ACCOUNTS};
use dhow_gate::webhook::{Call, Consultation, Mutation, Phase, Question, Request, Validation, Verdict, Webhooks};
use dhow_gate::{Query, ResourceRequest, User};
use dhow_types::Rng;
use futures_util::future::join_all;
use std::time::Duration;
use tokio::time::Instant;

/// How long all webhooks of one write may take together: as long as an API server of Kubernetes works on a request.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

tokio::task_local! {
    /// The controller that the task writes for.
    static CONTROLLER: &'static str;
}

/// Writes in the name of a controller, as far as webhooks are told.
pub(crate) async fn as_controller<T>(controller: &'static str, work: impl Future<Output = T>) -> T {
    CONTROLLER.scope(controller, work).await
}

/// Returns the policies and webhooks of a controller's write, if any are registered.
pub(crate) fn consultation_of(store: &Store, controller: &'static str) -> Option<Consultation> {
    Some(CONTROLLER.sync_scope(controller, || AdmissionCalls::begin(store))?.consultation)
}

/// Who writes if no user does.
fn part() -> User {
    match CONTROLLER.try_with(|name| *name) {
        Err(_) => User::system("apiserver"),
        Ok("default-scheduler") => User::authenticated("system:kube-scheduler", []),
        Ok(name) => {
            let groups = [SERVICE_ACCOUNTS.to_owned(), format!("{SERVICE_ACCOUNTS}:kube-system")];
            User::authenticated(format!("{SERVICE_ACCOUNT_PREFIX}kube-system:{name}"), groups)
        }
    }
}

/// What one write asks of policies and webhooks. Nothing is made of it where there are none.
pub(crate) struct AdmissionCalls {
    pub(crate) consultation: Consultation,
    end: Option<Instant>,
}

impl AdmissionCalls {
    pub(crate) fn begin(store: &Store) -> Option<Box<AdmissionCalls>> {
        let webhooks = store.webhooks.now();
        let policies = store.policies.now();
        if webhooks.is_none() && policies.is_none() {
            return None;
        }
        let webhooks = webhooks.unwrap_or_default();
        let policies = policies.unwrap_or_default();
        let consultation = Consultation::new(webhooks, policies, store.kinds(), part());
        Some(Box::new(AdmissionCalls { consultation, end: None }))
    }

    /// Writes down what policies want to be known of the write.
    pub(crate) fn note(&self) {
        for (key, value) in self.consultation.annotations() {
            audit::annotate(&key, &value);
        }
    }

    /// Answers the question that the last plan could not do without; `false` if there is none.
    pub(crate) async fn settle(&mut self, admission: &Admission, conversions: &Conversions) -> Result<bool, ApiError> {
        let Some(question) = self.consultation.take_open() else { return Ok(false) };
        let end = *self.end.get_or_insert_with(|| Instant::now() + WRITE_TIMEOUT);
        let webhooks = self.consultation.webhooks.clone();
        let kinds = self.consultation.kinds.clone();
        let verdict = ask(admission, (&webhooks, &kinds, conversions), &question, end).await?;
        for (key, value) in &verdict.annotations {
            audit::annotate(key, value);
        }
        self.consultation.answer(*question, verdict);
        Ok(true)
    }
}

/// Asks whether somebody may have a stream to an object, or a request passed on to it.
pub(crate) async fn admit_connection(
    admission: &Admission,
    user: &User,
    (kind, target, subresource): (&Kind, &ResourceRequest, Subresource),
    query: &Query<'_>,
) -> Result<(), ApiError> {
    let Some(asking) = AdmissionCalls::begin(&admission.store) else { return Ok(()) };
    let request = Request::connect(user, kind, target, subresource, query);
    let conversions = Conversions::default();
    let judged = loop {
        // The parameters of a policy may need a conversion.
        let judged = asking.consultation.judge(&request, &admission.store.view(), &conversions);
        if !convert_open(admission, &conversions).await {
            break judged;
        }
    };
    asking.note();
    judged?;
    let webhooks = asking.consultation.webhooks.clone();
    let kinds = asking.consultation.kinds.clone();
    let end = Instant::now() + WRITE_TIMEOUT;
    for phase in [Phase::Mutate, Phase::Validate] {
        ask(admission, (&webhooks, &kinds, &conversions), &Question { phase, request: request.clone() }, end).await?;
    }
    Ok(())
}

async fn ask(
    admission: &Admission,
    (webhooks, kinds, conversions): (&Webhooks, &Kinds, &Conversions),
    question: &Question,
    end: Instant,
) -> Result<Verdict, ApiError> {
    let mut rng = Rng::new(seed()?);
    if question.phase == Phase::Validate {
        let calls = || Validation::calls(webhooks, kinds, question, &admission.store.view(), conversions, &mut rng);
        let calls = with_conversions(admission, conversions, calls).await?;
        let replies = join_all(calls.iter().map(|call| reply(admission, call, end))).await;
        let mut validation = Validation::default();
        for (call, reply) in calls.iter().zip(replies) {
            validation.answered(call, reply?)?;
        }
        return Ok(validation.end());
    }
    let mut mutation = Mutation::new(webhooks, kinds, conversions, question);
    loop {
        let next =
            with_conversions(admission, conversions, || mutation.next(&admission.store.view(), &mut rng)).await?;
        let Some(call) = next else { return Ok(mutation.end()) };
        let reply = reply(admission, &call, end).await?;
        with_conversions(admission, conversions, || mutation.answered(&call, reply.clone())).await?;
    }
}

/// What a webhook says within its time, or why it says nothing. Fails when the time of the request is over.
async fn reply(admission: &Admission, call: &Call<'_>, end: Instant) -> Result<Result<Tree, String>, ApiError> {
    let own = Duration::from_secs(call.webhook.timeout_s);
    let left = end.saturating_duration_since(Instant::now());
    let reply = admission.clients.post(&admission.streams, &call.webhook.client, &call.body, own.min(left)).await;
    if let Err(why) = &reply {
        tracing::warn!(webhook = call.webhook.name, why, ignored = call.webhook.ignores_failure, "a webhook failed");
    }
    if Instant::now() >= end {
        return Err(ApiError::timeout("request did not complete within requested timeout", 0).at_once());
    }
    Ok(reply.map_err(|why| format!("failed to call webhook: {why}")))
}
