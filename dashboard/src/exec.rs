//! Connects the page's terminal to a shell in a container.

use crate::response::{Failure, Request, Response, pod_path};
use crate::server::Shared;
use crate::socket::{self, Socket};
use dhow_api::{Tree, meta};
use dhow_client::{Client, SessionEvent, escape};
use dhow_gate::Query;
use futures_util::{SinkExt, StreamExt};
use serde_json::json;
use tokio_tungstenite::tungstenite::Message;

pub(crate) fn open(shared: &Shared, query: &Query<'_>, request: Request) -> Result<Response, Failure> {
    shared.access.check_write()?;
    let mut path = format!("{}/exec?command=sh&stdin=true&stdout=true&tty=true", pod_path(query)?);
    path.extend(query.non_empty("container").map(|name| format!("&container={}", escape(name))));
    let number = |key, default| query.get(key).and_then(|text| text.parse().ok()).unwrap_or(default);
    let size = (number("cols", 80), number("rows", 24));
    let client = shared.client.clone();
    socket::accept(&shared.tasks, request, async move |mut socket| {
        let end = match relay(&client, &path, size, &mut socket).await {
            Ok(None) => return,
            Ok(Some(code)) => json!({"exitCode": code}),
            Err(failure) => json!({"error": failure}),
        };
        if let Err(error) = socket.send(Message::text(end.to_string())).await.and(socket.close(None).await) {
            tracing::debug!(%error, "the page left before its shell's end");
        }
    })
}

/// Returns the shell's exit code, or `None` if the page has left. Closing the session terminates the shell.
async fn relay(client: &Client, path: &str, size: (u16, u16), socket: &mut Socket) -> Result<Option<i32>, Failure> {
    let (mut input, mut output) = client.session(path).await?;
    input.resize(size.0, size.1).await?;
    let (mut screen, mut keys) = socket.split();
    let feed = async {
        while let Some(Ok(message)) = keys.next().await {
            if let Message::Binary(bytes) = message
                && let Err(error) = input.write(&bytes).await
            {
                // The output reports why the session ended.
                tracing::debug!(%error, "writing to a shell failed");
            }
        }
    };
    let show = async {
        while let Some(event) = output.next().await? {
            match event {
                SessionEvent::Stdout(bytes) | SessionEvent::Stderr(bytes) => {
                    if screen.send(Message::Binary(bytes)).await.is_err() {
                        return Ok(None);
                    }
                }
                SessionEvent::Ended(status) => return exit_code(&status).map(Some),
            }
        }
        Err(Failure::unreachable("the connection was closed before the shell exited"))
    };
    tokio::select! {
        () = feed => Ok(None),
        ended = show => ended,
    }
}

fn exit_code(status: &Tree) -> Result<i32, Failure> {
    let cause = meta::list(status, "details.causes").iter().find(|cause| cause["reason"] == "ExitCode");
    match cause.and_then(|cause| meta::text(cause, "message").parse().ok()) {
        Some(code) => Ok(code),
        None if status["status"] == "Success" => Ok(0),
        None => Err(Failure::new(500, "InternalError", meta::text(status, "message"))),
    }
}
