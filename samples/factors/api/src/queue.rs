//! Sends jobs to the workers on the subject `jobs`, and receives their answers on `results.ID`.

use wasmcloud::messaging::consumer::publish;
use wasmcloud::messaging::types::BrokerMessage;

wit_bindgen::generate!({ path: "../wit" });

struct Results;

export!(Results);

/// Queues a job. One of the workers gets it.
pub fn submit(id: i64, number: i64) -> Result<(), String> {
    let body = number.to_string().into_bytes();
    publish(&BrokerMessage { subject: "jobs".to_owned(), body, reply_to: Some(format!("results.{id}")) })
}

impl exports::wasmcloud::messaging::handler::Guest for Results {
    fn handle_message(message: BrokerMessage) -> Result<(), String> {
        let id = message.subject.strip_prefix("results.").and_then(|id| id.parse().ok());
        let id = id.ok_or_else(|| format!("unexpected subject `{}`", message.subject))?;
        crate::jobs::finish(id, String::from_utf8_lossy(&message.body).into_owned())
    }
}
