//! A greenhouse with a node in it: `greenhouse SERVER TOKEN DEVICE`. Pods on it measure its temperature and open its window
//! by the interface in `wit/`. `DEVICE` is a directory with the files `temperature` and `window`, as a driver offers them.

use dhow_node::{Allocator, Config, HostInterface, Node, Value};
use std::{alloc::System, env, error::Error, fs};

/// Counts the memory that the node holds for a container toward that container's limit.
#[global_allocator]
static ALLOCATOR: Allocator<System> = Allocator(System);

#[tokio::main]
pub async fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<String> = env::args().collect();
    let [.., server, token, device] = &args[..] else { return Err("usage: greenhouse SERVER TOKEN DEVICE".into()) };
    let (sensor, motor) = (format!("{device}/temperature"), format!("{device}/window"));
    let celsius = move || Ok::<f64, Box<dyn Error>>(fs::read_to_string(&sensor)?.trim().parse()?);
    let climate = HostInterface::new("example:greenhouse/climate@0.1.0")
        .function("celsius", move |_| celsius().map(Value::Float).map_err(|error| error.to_string()))
        .function("open-window", move |params| {
            let [Value::Integer(percent)] = params else { return Err("a number is needed".to_owned()) };
            fs::write(&motor, percent.to_string()).map(Value::from).map_err(|error| error.to_string())
        });
    let mut config = Config::join(server, Some(token), "greenhouse-1", format!("{device}/node")).await?;
    config.interfaces.push(climate);
    let node = Node::start(config).await?;
    node.ready().await;
    println!("ready: node greenhouse-1");
    tokio::signal::ctrl_c().await?;
    node.stop().await;
    Ok(())
}
