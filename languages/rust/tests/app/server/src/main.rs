//! Serves each case under its name, and stops gracefully.

use axum::Router;
use axum::extract::Path;
use axum::routing::get;
use std::time::Duration;
use tokio::sync::Notify;

static STOPPING: Notify = Notify::const_new();

#[tokio::main(worker_threads = 2)]
async fn main() -> std::io::Result<()> {
    dotenvy::dotenv().ok();
    let (writer, _guard) = tracing_appender::non_blocking(std::io::stdout());
    tracing_subscriber::fmt().with_writer(writer).init();
    let case = async |Path(name): Path<String>| cases::run(&name).await.unwrap_or_else(|err| format!("{err:?}"));
    let routes =
        Router::new().route("/", get("hello")).route("/stop", get(outlast_the_signal)).route("/{case}", get(case));
    let host = std::env::var("HOST").unwrap_or("0.0.0.0".into());
    let port = std::env::var("PORT").unwrap_or("3000".into());
    let listener = tokio::net::TcpListener::bind(format!("{host}:{port}")).await?;
    axum::serve(listener, routes).with_graceful_shutdown(stop_signal()).await
}

async fn outlast_the_signal() -> &'static str {
    tracing::info!("waiting for the signal");
    STOPPING.notified().await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    "stopped"
}

#[cfg(unix)]
async fn stop_signal() {
    use tokio::signal::unix::{SignalKind, signal};
    let mut terminate = signal(SignalKind::terminate()).unwrap();
    tokio::select! {
        biased;
        _ = tokio::signal::ctrl_c() => std::process::exit(1),
        _ = terminate.recv() => STOPPING.notify_one(),
    }
}
