//! The two triggers of `spin.toml`: one stores each MQTT message, and one forwards the stored ones.

mod outbox;
mod reading;

use anyhow::{Context, Result, ensure};
use outbox::Outbox;
use reading::{Message, Reading};
use std::time::{Duration, Instant, SystemTime};
use wstd::http::{Client, Request};

wit_bindgen::generate!({ generate_all });

/// A run starts no request after this time, so that it usually ends before the next one begins.
const RUN_TIME: Duration = Duration::from_secs(8);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

struct Gateway;

export!(Gateway);

impl Guest for Gateway {
    /// If this fails, the node keeps the message and tries it again.
    fn handle_message(payload: Vec<u8>, metadata: MessageMetadata) -> Result<(), MessageError> {
        store(&metadata.topic, &payload).map_err(|error| MessageError::Other(format!("{error:#}")))
    }

    fn handle_cron_event(_: CronMetadata) -> Result<(), CronError> {
        forward().map_err(|error| CronError::Other(format!("{error:#}")))
    }
}

fn store(topic: &str, payload: &[u8]) -> Result<()> {
    let mut random = [0; 16];
    wstd::rand::get_random_bytes(&mut random);
    let reading = Reading::new(&Message {
        device: &variable("device")?,
        topic,
        payload,
        time: SystemTime::now(),
        random,
    })?;
    let size_mib = variable("outbox_mib")?;
    let size_mib = size_mib.parse().context("`outbox_mib` is not a number")?;
    Outbox::open()?.add(reading, size_mib)
}

/// With an empty outbox, this writes, logs and sends nothing.
fn forward() -> Result<()> {
    let (started, outbox) = (Instant::now(), Outbox::open()?);
    while started.elapsed() < RUN_TIME {
        let Some(batch) = outbox.oldest()? else { break };
        let url = format!("{}/readings", variable("receiver")?.trim_end_matches('/'));
        post(&url, batch.body()).with_context(|| format!("forwarding to {url} failed"))?;
        outbox.remove(&batch)?;
        if !batch.has_more {
            break;
        }
    }
    Ok(())
}

fn post(url: &str, body: String) -> Result<()> {
    let request = Request::post(url)
        .header("content-type", "application/json")
        .header("content-length", body.len())
        .body(body)?;
    let mut client = Client::new();
    client.set_connect_timeout(REQUEST_TIMEOUT);
    client.set_first_byte_timeout(REQUEST_TIMEOUT);
    let status = wstd::runtime::block_on(async move { client.send(request).await })?.status();
    // A captive portal or a server's default page answers 200, so that is no confirmation.
    ensure!(status == 204, "the status is {}, not 204", status.as_u16());
    Ok(())
}

fn variable(name: &str) -> Result<String> {
    wasi::config::store::get(name)?.with_context(|| format!("the variable `{name}` is not set"))
}
