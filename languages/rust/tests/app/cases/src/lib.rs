//! Uses tokio and the usual libraries. Each case returns a short text.

use axum::Router;
use axum::extract::WebSocketUpgrade;
use axum::routing::get;
use futures_util::{SinkExt as _, StreamExt as _};
use std::env::var;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpListener;
use tokio::task;

type Outcome = Result<String, Box<dyn std::error::Error + Send + Sync>>;

pub async fn run(name: &str) -> Outcome {
    match name {
        "websocket" => websocket().await,
        "https" => https().await,
        "postgres" => postgres().await,
        "files" => files().await,
        "blocking" => blocking().await,
        "mqtt" => mqtt().await,
        "grpc" => grpc().await,
        "redis" => redis().await,
        "sqlite" => task::spawn_blocking(sqlite).await?,
        _ => Err("no such case".into()),
    }
}

async fn websocket() -> Outcome {
    let echo = async |upgrade: WebSocketUpgrade| {
        upgrade.on_upgrade(async |mut socket| {
            while let Some(Ok(message)) = socket.recv().await {
                socket.send(message).await.ok();
            }
        })
    };
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("ws://localhost:{}", listener.local_addr()?.port());
    task::spawn(axum::serve(listener, Router::new().route("/", get(echo))).into_future());
    let (mut socket, _) = tokio_tungstenite::connect_async(url).await?;
    socket.send(vec![7; 1 << 20].into()).await?;
    Ok(socket.next().await.ok_or("closed")??.len().to_string())
}

/// Both versions of reqwest trust `SSL_CERT_FILE`, and refuse another name.
async fn https() -> Outcome {
    #[allow(deprecated, reason = "ring compiles much faster than aws-lc")]
    rustls::crypto::ring::default_provider().install_default().ok();
    let config =
        axum_server::tls_rustls::RustlsConfig::from_pem(var("CERTIFICATE")?.into(), var("KEY")?.into()).await?;
    let handle = axum_server::Handle::new();
    let server = axum_server::bind_rustls("127.0.0.1:0".parse()?, config).handle(handle.clone());
    task::spawn(server.serve(Router::new().route("/", get("secure")).into_make_service()));
    let (address, mut answers) = (handle.listening().await.ok_or("no listener")?, Vec::new());
    macro_rules! fetch_with {
        ($version:ident) => {
            let client = $version::Client::builder().no_proxy().resolve("wrong.test", address).build()?;
            answers.push(client.get(format!("https://{address}")).send().await?.text().await?);
            let wrong = format!("{:?}", client.get(format!("https://wrong.test:{}", address.port())).send().await);
            answers.push(if wrong.contains("NotValidForName") { "refused".into() } else { wrong });
        };
    }
    fetch_with!(reqwest);
    fetch_with!(reqwest12);
    Ok(answers.join(" "))
}

async fn postgres() -> Outcome {
    let pool = sqlx::postgres::PgPoolOptions::new().max_connections(2).connect(&var("DATABASE_URL")?).await?;
    let queries =
        ["a", "b", "c"].map(|it| sqlx::query_scalar::<_, String>("SELECT upper($1)").bind(it).fetch_one(&pool));
    Ok(futures_util::future::try_join_all(queries).await?.concat())
}

async fn files() -> Outcome {
    let folder = tempfile::tempdir()?;
    let mut file = tokio::fs::File::create(folder.path().join("copy")).await?;
    file.write_all(&tokio::fs::read("public/note.txt").await?).await?;
    file.sync_all().await?;
    let entry = tokio::fs::read_dir(&folder).await?.next_entry().await?.ok_or("empty")?;
    Ok(tokio::fs::read_to_string(entry.path()).await?)
}

async fn blocking() -> Outcome {
    let (sender, mut receiver) = tokio::sync::mpsc::channel(1);
    task::spawn_blocking(move || sender.blocking_send("sent"));
    Ok(format!("{} {}", receiver.recv().await.ok_or("closed")?, task::block_in_place(|| "in place")))
}

async fn mqtt() -> Outcome {
    use rumqttc::{AsyncClient, Event, MqttOptions, Packet, QoS};
    let options = MqttOptions::new("cases", var("MQTT_HOST")?, var("MQTT_PORT")?.parse()?);
    let (client, mut events) = AsyncClient::new(options, 4);
    client.subscribe("topic", QoS::AtLeastOnce).await?;
    client.publish("topic", QoS::AtLeastOnce, false, "published").await?;
    loop {
        if let Event::Incoming(Packet::Publish(message)) = events.poll().await? {
            return Ok(String::from_utf8(message.payload.into())?);
        }
    }
}

async fn grpc() -> Outcome {
    use tonic::transport::{Endpoint, Server, server::TcpIncoming};
    use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};
    let (_reporter, health) = tonic_health::server::health_reporter();
    let incoming = TcpIncoming::bind("127.0.0.1:0".parse()?)?;
    let endpoint = Endpoint::new(format!("http://localhost:{}", incoming.local_addr()?.port()))?;
    task::spawn(Server::builder().add_service(health).serve_with_incoming(incoming));
    let answer = HealthClient::new(endpoint.connect().await?).check(HealthCheckRequest::default()).await?;
    Ok(answer.get_ref().status().as_str_name().into())
}

async fn redis() -> Outcome {
    let mut connection = redis::Client::open(var("REDIS_URL")?)?.get_multiplexed_async_connection().await?;
    Ok(redis::cmd("ECHO").arg("echoed").query_async(&mut connection).await?)
}

fn sqlite() -> Outcome {
    let folder = tempfile::tempdir()?;
    let open = || rusqlite::Connection::open(folder.path().join("notes"));
    let writer = open()?;
    writer.pragma_update(None, "journal_mode", "WAL")?;
    writer.execute_batch("CREATE TABLE notes AS SELECT 'kept' AS text; VACUUM; BEGIN; DELETE FROM notes; ROLLBACK")?;
    Ok(open()?.query_row("SELECT text FROM notes", [], |row| row.get(0))?)
}
