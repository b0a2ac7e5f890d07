//! The `async` interfaces for Redis, MQTT and messaging, with the scripts of the guest `brokers`. The program also
//! handles the Redis trigger and `wasmcloud:messaging@0.3.0`.

extern crate spin7 as spin_sdk;

use std::fmt::Debug;
use std::future::poll_fn;
use std::pin::pin;

use messaging::wasmcloud::messaging::consumer;
use messaging::wasmcloud::messaging::types::{BrokerMessage, HandleMessageError};
use spin_sdk::http::body::IncomingBodyExt;
use spin_sdk::http::{IntoResponse, Request};
use spin_sdk::redis::{RedisParameter, RedisResult};
use spin_sdk::wit_bindgen::StreamReader;
use spin_sdk::{mqtt, redis};

mod messaging {
    spin_sdk::wit_bindgen::generate!({ path: "src/messaging.wit", runtime_path: "::spin_sdk::wit_bindgen::rt" });

    pub struct Subscriber;

    export!(Subscriber);
}

impl messaging::exports::wasmcloud::messaging::handler::Guest for messaging::Subscriber {
    async fn handle_message(message: BrokerMessage) -> Result<(), HandleMessageError> {
        let body = text(&message.body.collect().await);
        print!("{}", format!("got {} {body}\n", message.subject));
        let Some(subject) = message.reply_to else { return Ok(()) };
        let reply = format!("{} {body}", std::env::var("NAME").unwrap_or_default());
        publish(subject, reply.into()).await.map_err(|_| HandleMessageError::Retry)
    }
}

#[spin_sdk::redis_subscriber]
async fn on_message(message: Vec<u8>) -> Result<(), &'static str> {
    print!("{}", format!("got {}\n", text(&message)));
    if message == b"fail" { Err("asked to fail") } else { Ok(()) }
}

#[spin_sdk::http_service]
async fn on_request(request: Request) -> impl IntoResponse {
    let (mut script, mut results) = (Script::default(), Vec::new());
    for line in text(&request.into_body().bytes().await.unwrap()).lines() {
        results.push(script.run(line).await);
    }
    results.join("\n")
}

#[derive(Default)]
struct Script {
    redis: Option<redis::Connection>,
    mqtt: Option<mqtt::Connection>,
}

impl Script {
    async fn run(&mut self, line: &str) -> String {
        let redis = || self.redis.as_ref().unwrap();
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["redis", address] => show(redis::Connection::open(address).await.map(|opened| self.redis = Some(opened))),
            ["get", key] => show(redis().get(key).await.map(|value| value.as_deref().map(text))),
            ["set", key, value] => show(redis().set(key, bytes(value)).await),
            ["incr", key] => show(redis().incr(key).await),
            ["del", ref keys @ ..] => show(redis().del(keys).await),
            ["sadd", key, ref values @ ..] => show(redis().sadd(key, values).await),
            ["srem", key, ref values @ ..] => show(redis().srem(key, values).await),
            ["smembers", key] => show(redis().smembers(key).await),
            ["publish", channel, payload] => show(redis().publish(channel, bytes(payload)).await),
            ["execute", command, ref words @ ..] => {
                let reply = redis().execute(command, words.iter().map(|word| parameter(word))).await;
                show(reply.map(|all| all.iter().map(element).collect::<Vec<_>>()))
            }
            ["mqtt", address, user, password] => {
                show(mqtt::Connection::open(address, user, password, 30).await.map(|opened| self.mqtt = Some(opened)))
            }
            ["mqtt-publish", topic, payload, qos] => {
                let levels = [mqtt::Qos::AtMostOnce, mqtt::Qos::AtLeastOnce, mqtt::Qos::ExactlyOnce];
                let qos = levels[qos.parse::<usize>().unwrap()];
                show(self.mqtt.as_ref().unwrap().publish(topic, bytes(payload), qos).await)
            }
            ["send", subject, body] => show(publish(subject.into(), bytes(body)).await),
            ["request", subject, body, ms] => show(
                match streamed(bytes(body), |body| consumer::request(subject.into(), body, ms.parse().ok())).await {
                    Ok(reply) => Ok(text(&reply.body.collect().await)),
                    Err(error) => Err(error),
                },
            ),
            _ => panic!("unknown call: {line}"),
        }
    }
}

/// Writes the bytes to a stream while `call` reads it.
async fn streamed<F: Future>(bytes: Vec<u8>, call: impl FnOnce(StreamReader<u8>) -> F) -> F::Output {
    let (mut writer, reader) = messaging::wit_stream::new();
    let (mut call, mut is_written) = (pin!(call(reader)), false);
    let mut write = pin!(async move { drop(writer.write_all(bytes).await) });
    poll_fn(|cx| {
        is_written = is_written || write.as_mut().poll(cx).is_ready();
        call.as_mut().poll(cx)
    })
    .await
}

async fn publish(subject: String, bytes: Vec<u8>) -> Result<(), consumer::Error> {
    streamed(bytes, |body| consumer::publish(BrokerMessage { subject, body, reply_to: None })).await
}

fn show(result: Result<impl Debug, impl Debug>) -> String {
    format!("{result:?}")
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// `word*N` is the word padded with dots to N bytes.
fn bytes(word: &str) -> Vec<u8> {
    let Some((start, size)) = word.split_once('*') else { return word.into() };
    let mut bytes = Vec::from(start);
    bytes.resize(size.parse().unwrap(), b'.');
    bytes
}

fn parameter(word: &str) -> RedisParameter {
    word.parse().map_or_else(|_| RedisParameter::Binary(word.into()), RedisParameter::Int64)
}

fn element(element: &RedisResult) -> String {
    match element {
        RedisResult::Nil => "nil".to_owned(),
        RedisResult::Status(status) => format!("+{status}"),
        RedisResult::Int64(number) => format!(":{number}"),
        RedisResult::Binary(bytes) => text(bytes),
    }
}
