//! `embedder SERVER TOKEN DIRECTORY` uses JSON, SQLite and logging of its own, before and after it runs a node.

use std::alloc::System;
use std::env;
use std::error::Error;

use dhow_node::{Allocator, Builder};
use serde::Deserialize;
use serde_json::json;
use sqlx::{Connection, SqliteConnection};
use tracing::{Level, trace};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::prelude::*;

#[global_allocator]
static ALLOCATOR: Allocator<System> = Allocator(System);

#[derive(Deserialize)]
struct Reading {
    sensor: String,
    #[serde(flatten)]
    value: Value,
}

#[derive(Deserialize)]
#[serde(tag = "kind")]
enum Value {
    Temperature { celsius: f64 },
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let filter = Targets::new().with_default(Level::INFO).with_target("embedder", Level::TRACE);
    tracing_subscriber::registry().with(tracing_subscriber::fmt::layer()).with(filter).init();
    let args: Vec<String> = env::args().collect();
    let [_, server, token, directory] = &args[..] else { return Err("usage: embedder SERVER TOKEN DIRECTORY".into()) };

    let reading: Reading = serde_json::from_str(r#"{"sensor": "roof", "kind": "Temperature", "celsius": 21.5}"#)?;
    let Value::Temperature { celsius } = reading.value;
    trace!("parsed {}", json!({"sensor": reading.sensor, "celsius": celsius}));

    let mut database = SqliteConnection::connect(&format!("sqlite://{directory}/readings.db?mode=rwc")).await?;
    // A limit for the whole library, which must not apply to the Pods' SQLite.
    sqlx::raw_sql("PRAGMA hard_heap_limit = 2000000; CREATE TABLE readings (celsius)").execute(&mut database).await?;
    sqlx::query("INSERT INTO readings VALUES (?)").bind(celsius).execute(&mut database).await?;

    let node = Builder::new(server, format!("{directory}/node")).name("embedder").token(token).close_ports();
    node.run(tokio::signal::ctrl_c()).await?;

    let stored: f64 = sqlx::query_scalar("SELECT celsius FROM readings").fetch_one(&mut database).await?;
    let is_limited = sqlx::query("SELECT length(randomblob(3000000))").execute(&mut database).await.is_err();
    trace!("stored {stored}, heap limited: {is_limited}");
    Ok(())
}
