//! A handler of `wasmcloud:messaging@0.2.0` with no other export. It logs each message, does what the body says, and
//! answers a request with the variable `NAME` and the body.

use std::time::Duration;

use wasmcloud::messaging::consumer::publish;
use wasmcloud::messaging::types::BrokerMessage;

wit_bindgen::generate!({ path: "src/messaging.wit", world: "subscriber" });

struct Subscriber;

export!(Subscriber);

impl exports::wasmcloud::messaging::handler::Guest for Subscriber {
    fn handle_message(message: BrokerMessage) -> Result<(), String> {
        let text = String::from_utf8_lossy(&message.body[..message.body.len().min(32)]).into_owned();
        print!("{}", format!("got {} {text}\n", message.subject));
        match text.split_once(':').unwrap_or((&text, "")) {
            ("fail", _) => return Err("asked to fail".to_owned()),
            ("trap", _) => panic!("asked to trap"),
            ("grow", _) => drop(std::hint::black_box(vec![1_u8; 64 << 20])),
            ("sleep", ms) => std::thread::sleep(Duration::from_millis(ms.parse().unwrap())),
            ("forward", subject) => {
                let (subject, body) = (subject.to_owned(), b"forwarded".to_vec());
                return publish(&BrokerMessage { subject, body, reply_to: message.reply_to });
            }
            _ => {}
        }
        let Some(subject) = message.reply_to else { return Ok(()) };
        let body = format!("{} {text}", std::env::var("NAME").unwrap_or_default()).into();
        publish(&BrokerMessage { subject, body, reply_to: None })
    }
}
