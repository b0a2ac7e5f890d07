//! The gateway templates, between a real Mosquitto and a receiver that follows their README.

use crate::harness::eventually;
use crate::project::Project;
use dhow_testing::{Server, ServerKind};
use parking_lot::Mutex;
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

/// An outbox of 1 MiB has room for 63 to 65 of the test's large messages.
const LARGE_MESSAGES: usize = 66;

pub struct Gateway {
    pub project: Project,
    broker: Server,
    receiver: Arc<Mutex<Receiver>>,
}

#[derive(Default)]
struct Receiver {
    /// Until it is set, the readings are stored but the status is 200, so the gateway must send them again.
    confirms: bool,
    /// The number of readings in each request.
    requests: Vec<usize>,
    readings: BTreeMap<String, Json>,
}

impl Gateway {
    pub fn new(options: &str, needs: &[&str]) -> Option<Self> {
        crate::tools::has(&[needs, &["mosquitto_pub"]].concat()).then_some(())?;
        let (broker, listener) = (Server::start(ServerKind::Mosquitto)?, TcpListener::bind("127.0.0.1:0").unwrap());
        let ports = [broker.port(), listener.local_addr().unwrap().port()];
        let project = Project::with_loopback_ports("meters", options, &[], &ports)?;
        project.edit("k8s/settings.yaml", ":1883\n", &format!(":{}?set_aside_after_secs=0\n", ports[0]));
        project.edit("k8s/settings.yaml", ":8000\n", &format!(":{}\n  SPIN_VARIABLE_OUTBOX_MIB: '1'\n", ports[1]));
        project.edit("spin.toml", "*/10 ", "* ");
        let receiver = Arc::<Mutex<Receiver>>::default();
        let shared = receiver.clone();
        // A request that a stopping Pod abandons is not an error.
        std::thread::spawn(move || listener.incoming().flatten().for_each(|stream| drop(receive(&stream, &shared))));
        Some(Self { project, broker, receiver })
    }

    pub fn check_delivery(&self) {
        self.project.run("dhow deploy");
        self.wait_for_log("subscribed with QoS 1");
        self.publish("poison", r"head -c 20000 /dev/zero | tr '\0' x; echo");
        self.publish("small", r#"printf '21.5\n21.5\n{"id":1}\n{"id":1}\n\377\n'"#);
        self.publish("large", &format!("seq -f %016000g {LARGE_MESSAGES}"));
        for text in ["the limit is 16384", "the outbox is full (1 MiB)", "the status is 200, not 204"] {
            self.wait_for_log(text);
        }

        self.receiver.lock().confirms = true;
        self.wait_for("large", (1..=LARGE_MESSAGES).map(|number| format!("text {number:016000}")).collect());
        let mut small = ["hex ff", "text 21.5", "text 21.5", r#"text {"id":1}"#].map(str::to_owned).to_vec();
        self.wait_for("small", small.clone());

        // Like a new device, the next Pod has an empty outbox. The broker keeps its session.
        self.project.run("dhow delete daemonset meters; dhow delete pvc -l app=meters");
        self.publish("small", r#"printf '{"id":1}\n21.5\n'"#);
        self.project.run("dhow deploy");
        small.insert(1, "text 21.5".to_owned());
        self.wait_for("small", small);

        let receiver = self.receiver.lock();
        assert_eq!(receiver.readings.len(), LARGE_MESSAGES + 5);
        assert!(receiver.requests.iter().all(|count| (1..=10).contains(count)), "{:?}", receiver.requests);
        let is_complete = |reading: &Json| reading["device"] == "dhow-1" && reading["time_ms"].as_u64() > Some(1 << 40);
        assert!(receiver.readings.values().all(is_complete));
    }

    /// Publishes each line that a shell command prints.
    fn publish(&self, topic: &str, lines: &str) {
        let port = self.broker.port();
        self.project.run(&format!("({lines}) | mosquitto_pub -h 127.0.0.1 -p {port} -q 1 -t readings/{topic} -l"));
    }

    #[track_caller]
    fn wait_for_log(&self, text: &str) {
        eventually(|| {
            let log = self.project.run("dhow logs daemonset/meters");
            if log.contains(text) { Ok(()) } else { Err(format!("`{text}` is not in:\n{log}")) }
        });
    }

    /// Waits until the receiver has exactly these encodings and payloads of a topic. They must be sorted.
    #[track_caller]
    fn wait_for(&self, topic: &str, expected: Vec<String>) {
        let describe = |it: &Json| format!("{} {}", it["encoding"].as_str().unwrap(), it["payload"].as_str().unwrap());
        eventually(|| {
            let receiver = self.receiver.lock();
            let of_topic = receiver.readings.values().filter(|it| it["topic"] == format!("readings/{topic}"));
            let mut found: Vec<_> = of_topic.map(describe).collect();
            found.sort();
            if found == expected { Ok(()) } else { Err(format!("{} readings: {:.500}", found.len(), found.join(", "))) }
        });
    }
}

fn receive(mut stream: &TcpStream, receiver: &Mutex<Receiver>) -> anyhow::Result<()> {
    let (mut reader, mut head) = (BufReader::new(stream), String::new());
    while reader.read_line(&mut head)? > 2 {}
    anyhow::ensure!(head.starts_with("POST /readings "));
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap_or_default().parse()?;
    let readings: Vec<Json> = serde_json::from_reader(reader.take(length))?;
    let mut receiver = receiver.lock();
    receiver.requests.push(readings.len());
    for reading in readings {
        receiver.readings.entry(reading["id"].to_string()).or_insert(reading);
    }
    let status = if receiver.confirms { 204 } else { 200 };
    Ok(write!(stream, "HTTP/1.1 {status} \r\nconnection: close\r\n\r\n")?)
}
