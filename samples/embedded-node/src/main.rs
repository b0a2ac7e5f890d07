//! A greenhouse with a node in it: `greenhouse SERVER TOKEN DEVICE`. Its Pods control it through the interface in `wit/`.
//!
//! `DEVICE` is a directory whose files `temperature`, `window` and `irrigation` stand in for a driver's. If it has an
//! `update-key.pem`, the cluster can update this program in `DEVICE/slots`.

pub mod slots;

use dhow_node::{Allocator, Builder, Call, Firmware, Interface, NodeWatch};
use std::{alloc::System, env, error::Error, path::Path, time::Duration};
use tokio::{fs, sync::Mutex, sync::watch};

/// Counts the memory that the node holds for a container toward that container's limit.
#[global_allocator]
static ALLOCATOR: Allocator<System> = Allocator(System);

#[tokio::main]
pub async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().init();
    let args: Vec<String> = env::args().collect();
    let [.., server, token, device] = &args[..] else { return Err("usage: greenhouse SERVER TOKEN DEVICE".into()) };
    let device = Path::new(device);
    let (link, online) = watch::channel(false);
    let mut node = Builder::new(server, device.join("node"))
        .name("greenhouse-1")
        .token(token)
        .interface(climate(device, online))
        .on_start(|node| drop(tokio::spawn(follow(node.watch(), link))));
    if fs::try_exists(device.join("update-key.pem")).await? {
        let key = fs::read(device.join("update-key.pem")).await?;
        let slots = slots::Slots(device.join("slots"));
        node = node.firmware(Firmware::new("greenhouse", env!("CARGO_PKG_VERSION"), key, slots));
    }
    // The service manager starts `slots/current` after every exit, so `Stopped::Restart` needs nothing more.
    let stopped = node.run(dhow_node::termination()?).await?;
    println!("stopped: {stopped:?}");
    Ok(())
}

/// Shows the node's state, and publishes whether it is online.
async fn follow(mut states: NodeWatch, link: watch::Sender<bool>) {
    while let Some(state) = states.next().await {
        let ready: Vec<_> = state.pods.iter().filter(|pod| pod.ready).map(|pod| &pod.name).collect();
        println!("{}, ready Pods: {ready:?}", notice(state.online));
        link.send_replace(state.online);
    }
}

fn notice(is_online: bool) -> &'static str {
    if is_online { "online" } else { "offline" }
}

/// The state of the link that a container has last been told.
#[derive(Default)]
struct Told(Mutex<Option<bool>>);

fn climate(device: &Path, online: watch::Receiver<bool>) -> Interface {
    let [sensor, motor, valve] = ["temperature", "window", "irrigation"].map(|file| device.join(file));
    let text = |error: std::io::Error| error.to_string();
    Interface::new("example:greenhouse/climate@0.1.0")
        .wit(include_str!("../wit/greenhouse.wit"))
        .function("celsius", async move |_: Call| -> Result<f64, String> {
            let reading = fs::read_to_string(&sensor).await.map_err(text)?;
            reading.trim().parse().map_err(|_| format!("the sensor sent {reading:?}"))
        })
        .function("open-window", async move |call: Call, percent: u8| -> Result<(), String> {
            println!("{}/{} opens the window by {percent} %", call.caller().namespace, call.caller().pod);
            fs::write(&motor, percent.to_string()).await.map_err(text)
        })
        .function("irrigate", async move |_: Call, frame: Vec<u8>| -> Result<Vec<u8>, String> {
            fs::write(&valve, frame).await.map_err(text)?;
            fs::read(&valve).await.map_err(text)
        })
        .function("next-notice", async move |call: Call, timeout_ms: u32| -> Option<Vec<u8>> {
            let told = call.container().state(Told::default);
            let mut told = told.0.lock().await;
            let mut online = online.clone();
            let change = online.wait_for(|now| Some(*now) != *told);
            let now = *tokio::time::timeout(Duration::from_millis(timeout_ms.into()), change).await.ok()?.ok()?;
            *told = Some(now);
            Some(notice(now).into())
        })
        .timeout(None)
}
