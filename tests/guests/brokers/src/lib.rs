//! The blocking interfaces for Redis, MQTT and messaging. A request's body is a script with one call on each line, and
//! the response has one result on each line. The program also handles the Redis and cron triggers.

extern crate spin5 as spin_sdk;

use std::fmt::Debug;

use messaging::wasmcloud::messaging::{consumer, types::BrokerMessage};
use old::fermyon::spin::redis as unversioned;
use spin_sdk::http::{Request, Response};
use spin_sdk::redis::{RedisParameter, RedisResult};
use spin_sdk::{mqtt, redis};

mod messaging {
    spin_sdk::wit_bindgen::generate!({
        path: "../subscriber/src/messaging.wit", world: "publisher", runtime_path: "::spin_sdk::wit_bindgen::rt",
    });
}

mod old {
    spin_sdk::wit_bindgen::generate!({ path: "src/unversioned.wit", runtime_path: "::spin_sdk::wit_bindgen::rt" });
}

mod cron {
    spin_sdk::wit_bindgen::generate!({ path: "src/cron.wit", runtime_path: "::spin_sdk::wit_bindgen::rt" });

    struct Cron;

    export!(Cron);

    impl Guest for Cron {
        fn handle_cron_event(metadata: Metadata) -> Result<(), Error> {
            print!("{}", format!("tick {}\n", metadata.timestamp));
            Ok(())
        }
    }
}

#[spin_sdk::redis_component]
fn on_message(message: Vec<u8>) -> Result<(), &'static str> {
    print!("{}", format!("got {}\n", text(&message)));
    if message == b"fail" { Err("asked to fail") } else { Ok(()) }
}

#[spin_sdk::http_component]
fn on_request(request: Request) -> Response {
    let mut script = Script::default();
    let results: Vec<_> = text(request.body()).lines().map(|line| script.run(line)).collect();
    Response::new(200, results.join("\n"))
}

#[derive(Default)]
struct Script {
    redis: Option<redis::Connection>,
    mqtt: Option<mqtt::Connection>,
}

impl Script {
    fn run(&mut self, line: &str) -> String {
        let redis = || self.redis.as_ref().unwrap();
        let owned = |words: &[&str]| words.iter().map(|word| word.to_string()).collect::<Vec<_>>();
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["redis", address] => show(redis::Connection::open(address).map(|opened| self.redis = Some(opened))),
            ["get", key] => show(redis().get(key).map(|value| value.as_deref().map(text))),
            ["set", key, value] => show(redis().set(key, &bytes(value))),
            ["incr", key] => show(redis().incr(key)),
            ["del", ref keys @ ..] => show(redis().del(&owned(keys))),
            ["sadd", key, ref values @ ..] => show(redis().sadd(key, &owned(values))),
            ["srem", key, ref values @ ..] => show(redis().srem(key, &owned(values))),
            ["smembers", key] => show(redis().smembers(key)),
            ["publish", channel, payload] => show(redis().publish(channel, &bytes(payload))),
            ["execute", command, ref words @ ..] => {
                let parameters: Vec<_> = words.iter().map(|word| parameter(word)).collect();
                show(redis().execute(command, &parameters).map(|all| all.iter().map(element).collect::<Vec<_>>()))
            }
            ["unversioned", at] => format!(
                "{:?}",
                (
                    unversioned::get(at, "old").ok(),
                    unversioned::set(at, "old", &bytes("1")).ok(),
                    unversioned::incr(at, "old").ok(),
                    unversioned::sadd(at, "olds", &owned(&["a", "b"])).ok(),
                    unversioned::srem(at, "olds", &owned(&["a"])).ok(),
                    unversioned::smembers(at, "olds").ok(),
                    unversioned::del(at, &owned(&["old", "olds"])).ok(),
                    unversioned::publish(at, "old", &bytes("1")).ok(),
                    unversioned::execute(at, "PING", &[]).ok().map(|all| all.len()),
                )
            ),
            ["mqtt", address, user, password] => {
                show(mqtt::Connection::open(address, user, password, 30).map(|opened| self.mqtt = Some(opened)))
            }
            ["mqtt-publish", topic, payload, qos] => {
                let levels = [mqtt::Qos::AtMostOnce, mqtt::Qos::AtLeastOnce, mqtt::Qos::ExactlyOnce];
                show(self.mqtt.as_ref().unwrap().publish(topic, &bytes(payload), levels[qos.parse::<usize>().unwrap()]))
            }
            ["send", subject, body] => {
                show(consumer::publish(&BrokerMessage { subject: subject.into(), body: bytes(body), reply_to: None }))
            }
            ["request", subject, body, ms] => {
                show(consumer::request(subject, &bytes(body), ms.parse().unwrap()).map(|reply| text(&reply.body)))
            }
            _ => panic!("unknown call: {line}"),
        }
    }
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
