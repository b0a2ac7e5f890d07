//! The resources of the interfaces beyond WASI.

use crate::dhow::kubernetes::client::{Api, Selector};
use crate::dhow::serial::ports::{self, Parity, Settings};
use crate::fermyon::spin::{mqtt, mysql, postgres, redis, sqlite};
use crate::spin::postgres::postgres::ConnectionBuilder;
use crate::wasi::blobstore::blobstore::create_container;
use crate::wasi::blobstore::container::Container;
use crate::wasi::blobstore::types::{IncomingValue, OutgoingValue};
use crate::wasi::keyvalue::{atomics::Cas, store};
use crate::{LARGE, Result, hoard};

pub(crate) async fn run(case: &str) -> Result {
    match case {
        "buckets" => {
            store::open("default")?.set("key", LARGE.as_bytes())?;
            hoard(async || {
                let bucket = store::open("default")?;
                Ok((Cas::new(&bucket, "key")?, Cas::new(&bucket, &LARGE[..16 << 10])?, bucket))
            })
            .await
        }
        "cluster-buckets" => hoard(async || Ok(store::open(&LARGE[..16 << 10])?)).await,
        "blob-reads" => {
            let container = container()?;
            hoard(async || {
                let value = || container.get_data("large", 0, 1 << 20);
                let stream = IncomingValue::incoming_value_consume_async(value()?)?;
                stream.subscribe().block();
                Ok((stream, value()?, container.list_objects()?))
            })
            .await
        }
        "blob-writes" => {
            container()?;
            hoard(async || {
                let (container, value) = (crate::wasi::blobstore::blobstore::get_container("c")?, written(1)?);
                container.write_data(&LARGE[..16 << 10], &value)?;
                Ok((container, value))
            })
            .await
        }
        "kubernetes" => {
            let selector = Selector { labels: LARGE.clone(), fields: String::new() };
            let watch = || Api::new("", "v1", "pods").watch(None, &selector);
            drop(watch()?);
            hoard(async || Ok((Api::new(&LARGE, "v1", "pods"), watch().ok()))).await
        }
        "serial" => {
            let settings = Settings { baud_rate: 9600, data_bits: 8, parity: Parity::None, stop_bits: 1 };
            hoard(async || Ok(ports::open("line", settings)?)).await
        }
        "secrets" => hoard(async || Ok(crate::wasmcloud::secrets::store::get("LARGE".into()).await?)).await,
        "mqtt" => hoard(async || Ok(mqtt::Connection::open("mqtt://cache", "user", &LARGE, 60)?)).await,
        "redis" => hoard(async || Ok(redis::Connection::open("redis://cache")?)).await,
        "mysql" => hoard(async || Ok(mysql::Connection::open("mysql://dhow:secret@cache:6379/dhow")?)).await,
        "postgres" => {
            hoard(async || Ok(postgres::Connection::open("postgres://dhow:secret@cache:6379/postgres")?)).await
        }
        "builders" => {
            let address = format!("postgres://cache/{}", &LARGE[..4000]);
            hoard(async || Ok(ConnectionBuilder::new(&address))).await
        }
        "sqlite" => hoard(async || Ok(sqlite::Connection::open("default")?)).await,
        _ => Err("no such case".into()),
    }
}

fn container() -> Result<Container> {
    let (container, value) = (create_container("c")?, written(64)?);
    container.write_data("large", &value)?;
    OutgoingValue::finish(value)?;
    Ok(container)
}

fn written(pages: usize) -> Result<OutgoingValue> {
    let value = OutgoingValue::new_outgoing_value();
    let stream = value.outgoing_value_write_body()?;
    (0..pages).try_for_each(|_| stream.blocking_write_and_flush(&[0; 4096]))?;
    Ok(value)
}
