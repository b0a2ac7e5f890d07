//! Serves the view and the operations of `dhow fleet`.

use crate::response::{Failure, required};
use dhow_api::Tree;
use dhow_client::Client;
use dhow_diagnosis::fleet::{self, Fleet, OPERATIONS, OperateError, RolloutName};
use dhow_gate::Query;

/// Returns `Fleet` of `protocol.ts`.
pub(crate) async fn view(client: &Client, query: &Query<'_>) -> Result<Fleet, Failure> {
    fleet::read(client, query.non_empty("namespace")).await.map_err(|gap| Failure::unreachable(gap.to_string()))
}

pub(crate) async fn operate(client: &Client, query: &Query<'_>) -> Result<Tree, Failure> {
    let word = required(query, "operation")?;
    let Some((_, operation)) = OPERATIONS.into_iter().find(|(name, _)| *name == word) else {
        return Err(Failure::bad_request(format!("there is no operation `{word}`")));
    };
    let namespace = query.non_empty("namespace").map(str::to_owned);
    let rollout = RolloutName { namespace, name: required(query, "name")?.to_owned() };
    let revision = required(query, "revision")?.to_owned();
    fleet::operate(client, &rollout, operation, &mut Some(revision)).await.map_err(|error| match error {
        OperateError::Api(error) => error.into(),
        refused => Failure::new(409, "Conflict", refused.to_string()),
    })
}
