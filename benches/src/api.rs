//! Compares Dhow's API server with a real `kube-apiserver` on etcd. One client drives both, alternately.
//!
//! Needs `kube-apiserver` and `etcd` (or `KUBE_APISERVER` and `ETCD`), and reports if they are missing. Data is stored
//! in `BENCH_DIR`, or below `target`.

mod client_go;
mod loads;
mod objects;
mod sides;

use crate::store::{VALUE_BYTES, bench_dir, name};
use anyhow::{Context as _, bail};
use dhow_client::{Client, Method};
use loads::{CALLERS, Call, deliveries, fill, load};
use serde_json::json;
use sides::{Side, Sides, Unit, User, median};
use std::time::{Duration, Instant};

const MAPS: u64 = 5_000;
/// Lists a turn.
const LISTS: usize = 5;
const BINDINGS: u64 = 10_000;
/// The bindings are spread over so many namespaces, that of the measured objects among them.
const TENANTS: u64 = 100;
const WATCHED_WRITES: u64 = 1_000;
const DEFINITIONS: u64 = 500;

/// How long both are left alone before their memory is read.
const REST: Duration = Duration::from_secs(30);
/// How long a definition may take until its kind is served.
const TIMEOUT: Duration = Duration::from_secs(300);

/// How large the measurements are.
#[derive(Clone, Copy)]
pub(crate) struct Size {
    /// How long each measurement of a rate lasts.
    pub(crate) length: Duration,
    /// Divides the numbers of objects, and the rests.
    pub(crate) divisor: u32,
}

impl Size {
    fn of(self, count: u64) -> u64 {
        (count / u64::from(self.divisor)).max(1)
    }
}

/// `only` names the cases to run: `memory`, `lists`, `requests`, `roles` or `definitions`. All run if it is empty.
pub(crate) async fn measure(size: Size, only: &[String]) -> anyhow::Result<()> {
    let wants = |case: &str| only.is_empty() || only.iter().any(|it| it == case);
    let sides = Sides::start(&bench_dir()?).await?;
    if wants("memory") {
        memory(&sides, "resident, idle", size).await?;
    }
    let create = |client, number| create_map(client, number, "list".to_owned());
    sides.prepare(async |side| fill(side, CALLERS, size.of(MAPS), create).await).await?;
    if wants("lists") {
        read_lists(&sides, size).await?;
    }
    if wants("requests") {
        read_and_write(&sides, size).await?;
    }
    if wants("roles") {
        ask_roles(&sides, size).await?;
    }
    if wants("definitions") {
        use_definitions(&sides, size).await?;
    }
    drop(sides);
    if wants("memory") { keep_definitions(size).await } else { Ok(()) }
}

async fn memory(sides: &Sides, name: &str, size: Size) -> anyhow::Result<()> {
    tokio::time::sleep(REST / size.divisor).await;
    sides.compare(name, Unit::Mb, async |side| side.resident_mb()).await
}

async fn create_map(client: Client, number: u64, label: String) -> anyhow::Result<()> {
    objects::create(&client, objects::CONFIG_MAPS, objects::text_object("ConfigMap", number, &label)).await
}

/// Lists ConfigMaps of 1 KiB: uncompressed to the last byte in protobuf and JSON, and through client-go until decoded.
async fn read_lists(sides: &Sides, size: Size) -> anyhow::Result<()> {
    let maps = size.of(MAPS);
    for form in ["application/vnd.kubernetes.protobuf", "application/json"] {
        let list = async |side: &Side| {
            let (client, mut times) = (side.client(User::Admin)?, Vec::new());
            client.get("/version").await?;
            for _ in 0..LISTS {
                let begun = Instant::now();
                let answer = client.request(Method::GET, objects::CONFIG_MAPS, form, None).await?;
                times.push(begun.elapsed().as_secs_f64() * 1e3);
                if !answer.status.is_success() || answer.body.len() < maps as usize * VALUE_BYTES {
                    bail!(
                        "the list request failed or the response is too short: {}, {} bytes",
                        answer.status,
                        answer.body.len()
                    );
                }
            }
            median(times).context("it was listed")
        };
        let form = form.rsplit(['.', '/']).next().unwrap_or(form);
        sides.compare(&format!("list of {maps} ConfigMaps in {form}"), Unit::Ms, list).await?;
    }
    let Some(lister) = client_go::Lister::build()? else { return Ok(()) };
    for (name, flags) in [
        (format!("list of {maps} ConfigMaps through client-go"), &[][..]),
        ("client-go alone, with the response in memory".to_owned(), &["-replay"]),
        ("client-go without compression".to_owned(), &["-plain"]),
    ] {
        let list = async |side: &Side| lister.list(&side.config(User::Admin), LISTS, maps, flags);
        sides.compare(&name, Unit::Ms, list).await?;
    }
    Ok(())
}

async fn read_and_write(sides: &Sides, size: Size) -> anyhow::Result<()> {
    let (maps, length) = (size.of(MAPS), size.length);
    let get = move |client: Client, call: Call| async move {
        let path = format!("{}/{}", objects::CONFIG_MAPS, name(call.number % maps));
        let answer = client.request(Method::GET, &path, "application/json", None).await?;
        if answer.status.is_success() { Ok(()) } else { bail!("{path} is refused: {}", answer.status) }
    };
    let create = |client, call: Call| create_map(client, call.number, "create".to_owned());
    let apply = |client, call: Call| objects::apply(client, call.caller, call.number);
    sides.compare_load("gets", async |side| load(side, User::Admin, length, get).await).await?;
    sides.compare_load("creates", async |side| load(side, User::Admin, length, create).await).await?;
    sides.compare_load("server-side applies", async |side| load(side, User::Admin, length, apply).await).await
}

/// The namespace of a number.
fn tenant(number: u64) -> String {
    if number == 0 { "default".to_owned() } else { format!("tenant-{number}") }
}

/// What it costs to find out that a user may do something.
async fn ask_roles(sides: &Sides, size: Size) -> anyhow::Result<()> {
    let bindings = size.of(BINDINGS);
    let role = json!({"metadata": {"name": "worker"}, "rules": [
        {"apiGroups": [""], "resources": ["configmaps"], "verbs": ["create"]}]});
    let give_leave = async |side: &Side| {
        let client = side.client(User::Admin)?;
        objects::create(&client, &objects::roles("default", "roles"), role.to_string()).await?;
        let binding = objects::binding("worker", ("Role", "worker"), "worker");
        objects::create(&client, &objects::roles("default", "rolebindings"), binding).await
    };
    sides.prepare(give_leave).await?;
    let create = |client, call: Call| create_map(client, call.number, "worker".to_owned());
    let creates = async |side: &Side| load(side, User::Worker, size.length, create).await;
    sides.compare_load("creates by a user with a Role", &creates).await?;
    let add_namespace = |client: Client, number: u64| async move {
        let namespace = json!({"metadata": {"name": tenant(number + 1)}});
        objects::create(&client, "/api/v1/namespaces", namespace.to_string()).await
    };
    let bind = |client: Client, number: u64| async move {
        let binding = objects::binding(&name(number), ("ClusterRole", "view"), &format!("user-{number}"));
        objects::create(&client, &objects::roles(&tenant(number % TENANTS), "rolebindings"), binding).await
    };
    sides.prepare(async |side| fill(side, CALLERS, TENANTS - 1, add_namespace).await).await?;
    sides.prepare(async |side| fill(side, CALLERS, bindings, bind).await).await?;
    sides.compare_load(&format!("the same among {bindings} role bindings"), creates).await
}

async fn use_definitions(sides: &Sides, size: Size) -> anyhow::Result<()> {
    sides
        .prepare(async |side| {
            let client = side.client(User::Admin)?;
            objects::create(&client, objects::DEFINITIONS, objects::widgets().to_string()).await?;
            objects::create(&client, objects::DEFINITIONS, objects::gadgets().to_string()).await?;
            until_served(&client, objects::WIDGETS).await?;
            until_served(&client, objects::GADGETS).await
        })
        .await?;
    let create = |client: Client, call: Call| async move {
        objects::create(&client, objects::WIDGETS, objects::widget(call.number)).await
    };
    let creates = async |side: &Side| load(side, User::Admin, size.length, create).await;
    sides.compare_load("creates of custom objects with CEL rules", creates).await?;
    let writes = size.of(WATCHED_WRITES);
    let map_events = async |side: &Side| deliveries(side, objects::CONFIG_MAPS, writes, create_map).await;
    sides.compare("events of ConfigMaps to 100 watchers", Unit::PerSecond, map_events).await?;
    let create = |client: Client, number, label: String| async move {
        objects::create(&client, objects::GADGETS, objects::text_object("Gadget", number, &label)).await
    };
    let gadget_events = async |side: &Side| deliveries(side, objects::GADGETS, writes, create).await;
    sides.compare("events of custom objects of the same size", Unit::PerSecond, gadget_events).await
}

/// What many large definitions cost that nobody uses.
async fn keep_definitions(size: Size) -> anyhow::Result<()> {
    let (sides, count) = (Sides::start(&bench_dir()?).await?, size.of(DEFINITIONS));
    let define = |client: Client, number: u64| async move {
        objects::create(&client, objects::DEFINITIONS, objects::large(number).to_string()).await
    };
    let define_all = async |side: &Side| {
        fill(side, CALLERS, count, define).await?;
        let last = format!("/apis/bench.example.com/v1/namespaces/default/remote{}s", count - 1);
        until_served(&side.client(User::Admin)?, &last).await
    };
    sides.prepare(define_all).await?;
    memory(&sides, &format!("resident with {count} CRDs of 35 KB"), size).await
}

/// Waits until objects of a new kind can be listed.
async fn until_served(client: &Client, path: &str) -> anyhow::Result<()> {
    let begun = Instant::now();
    while let Err(error) = client.get(path).await {
        if begun.elapsed() > TIMEOUT {
            return Err(error).with_context(|| format!("{path} is not served"));
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}
