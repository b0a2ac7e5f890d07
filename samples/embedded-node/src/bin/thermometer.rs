//! A device that offers one sensor to its Pods: `thermometer SERVER`. The file `temperature` stands in for the sensor.

use anyhow::Context as _;
use dhow_node::{Allocator, Builder, Call, Interface};
use std::alloc::System;

/// Counts the memory that the node holds for a container toward that container's limit.
#[global_allocator]
static ALLOCATOR: Allocator<System> = Allocator(System);

const WIT: &str = "
    package example:device@1.0.0;
    interface thermometer {
        celsius: func() -> result<f64, string>;
    }";

async fn celsius(_: Call) -> Result<f64, String> {
    let text = tokio::fs::read_to_string("temperature").await.map_err(|error| error.to_string())?;
    text.trim().parse().map_err(|_| format!("the sensor sent {text:?}"))
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().init();
    let server = std::env::args().nth(1).context("usage: thermometer https://HOST:PORT")?;
    let thermometer = Interface::new("example:device/thermometer@1.0.0").wit(WIT).function("celsius", celsius);
    Builder::new(server, "node-data")
        .name("thermometer-1")
        .token_file("join-token")
        .interface(thermometer)
        .run(dhow_node::termination()?)
        .await?;
    Ok(())
}
