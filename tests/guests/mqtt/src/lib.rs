//! A blocking handler of Spin's MQTT trigger. It logs each message, and fails on the one in the variable `FAIL`.
//! It also appends each message to the file that `RECORD` names, because a killed node loses its last log lines.

use std::fs::File;
use std::io::Write;

wit_bindgen::generate!({ path: "src/trigger.wit", world: "handler" });

struct Handler;

export!(Handler);

impl Guest for Handler {
    fn handle_message(message: Vec<u8>, metadata: Metadata) -> Result<(), Error> {
        let text = String::from_utf8_lossy(&message[..message.len().min(32)]);
        if std::env::var("FAIL").is_ok_and(|fail| fail == text) {
            return Err(Error::Other("asked to fail".to_owned()));
        }
        if let Ok(path) = std::env::var("RECORD") {
            let file = File::options().create(true).append(true).open(path);
            file.and_then(|mut file| file.write_all(format!("{text}\n").as_bytes()))
                .map_err(|error| Error::Other(error.to_string()))?;
        }
        println!("got {} {text}", metadata.topic);
        Ok(())
    }
}
