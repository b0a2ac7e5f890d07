//! An `async` handler of Spin's MQTT trigger. It logs each message, and fails on the one in the variable `FAIL`.

wit_bindgen::generate!({ path: "src/trigger.wit", world: "handler" });

struct Handler;

export!(Handler);

impl Guest for Handler {
    async fn handle_message(message: Vec<u8>, metadata: Metadata) -> Result<(), Error> {
        let text = String::from_utf8_lossy(&message[..message.len().min(32)]);
        if std::env::var("FAIL").is_ok_and(|fail| fail == text) {
            return Err(Error::Other("asked to fail".to_owned()));
        }
        println!("got {} {text}", metadata.topic);
        Ok(())
    }
}
