//! `dhow logs`: prints container logs.

mod search;

use crate::kube::{Global, Session, escape, items, name_of, pod_name};
use crate::output;
use anyhow::{Context as _, anyhow, bail};
use bytes::BytesMut;
use dhow_client::{ClientError, refusal, resource_path};
use dhow_tasks::boxed;
use http::{Method, StatusCode};
use http_body_util::BodyExt as _;
use tokio::task::JoinSet;

/// How many lines of each pod are shown if they are chosen by labels, as by `kubectl`.
const TAIL_OF_SEVERAL: u64 = 10;

/// How many logs are followed at a time, as by `kubectl`: more would be a flood.
const FOLLOWED_MAX: usize = 5;

/// Whose log, and how much of it.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// A Pod, or TYPE/NAME of an object that owns Pods (`deployment/web`); in a search, also a workload's name
    #[arg(required_unless_present_any = ["selector", "searching"], conflicts_with = "selector")]
    pod: Option<String>,
    /// Print the logs of all Pods that match this label selector
    #[arg(short = 'l', long, value_name = "LABELS")]
    selector: Option<String>,
    /// The container name; required if the Pod has more than one
    #[arg(short, long)]
    container: Option<String>,
    /// Stream new lines as they are written
    #[arg(short, long)]
    follow: bool,
    /// Print the log of the container's previous run
    #[arg(short, long)]
    previous: bool,
    /// Number of recent lines to print [default: all, or 10 per Pod with --selector, or 10000 in a search]
    #[arg(long, value_name = "LINES")]
    tail: Option<u64>,
    /// Only print lines newer than this many seconds
    #[arg(long, value_name = "SECONDS")]
    since_seconds: Option<u64>,
    /// Prefix each line with its timestamp
    #[arg(long)]
    timestamps: bool,
    /// Prefix each line with the name of its Pod
    #[arg(long)]
    prefix: bool,
    #[command(flatten)]
    search: search::SearchArgs,
}

pub(crate) async fn run(args: Args, global: &Global) -> anyhow::Result<()> {
    let session = global.session()?;
    if args.search.is_used() {
        return search::run(&args, &session).await;
    }
    let pods = match (&args.pod, &args.selector) {
        (Some(pod), _) => vec![pod_name(&session, pod).await?],
        (None, selector) => selected(&session, selector.as_deref().unwrap_or_default()).await?,
    };
    if args.follow && pods.len() > FOLLOWED_MAX {
        bail!("{} pods match the selector, but at most {FOLLOWED_MAX} can be followed at a time", pods.len());
    }
    let query = query(&args);
    let mut logs = JoinSet::new();
    for pod in pods {
        let path = resource_path("", "v1", "pods", Some(&session.namespace), Some(&pod));
        let prefix = if args.prefix { format!("[pod/{pod}] ") } else { String::new() };
        let log = print(session.client.clone(), format!("{path}/log?{query}"), prefix);
        if args.follow {
            logs.spawn(boxed(log));
        } else {
            log.await.map_err(|error| suggest_search(error, &pod))?;
        }
    }
    while let Some(ended) = logs.join_next().await {
        ended.context("following a log failed")??;
    }
    Ok(())
}

fn suggest_search(error: anyhow::Error, pod: &str) -> anyhow::Error {
    if !error.downcast_ref::<ClientError>().is_some_and(|error| error.is(404)) {
        return error;
    }
    anyhow!("{error:#}\nhint: for a deleted Pod or all Pods of a workload, use `dhow logs {pod} --search`")
}

async fn selected(session: &Session, selector: &str) -> anyhow::Result<Vec<String>> {
    let pods = resource_path("", "v1", "pods", Some(&session.namespace), None);
    let found = session.client.get(&format!("{pods}?labelSelector={}", escape(selector))).await?;
    if items(&found).is_empty() {
        output::note(format!("No resources found in {} namespace.", session.namespace));
    }
    Ok(items(&found).iter().map(|pod| name_of(pod).to_owned()).collect())
}

fn query(args: &Args) -> String {
    let tail = args.tail.or(args.selector.as_ref().map(|_| TAIL_OF_SEVERAL));
    let mut query = Vec::new();
    query.extend(args.container.as_ref().map(|name| format!("container={}", escape(name))));
    query.extend(args.follow.then(|| "follow=true".to_owned()));
    query.extend(args.previous.then(|| "previous=true".to_owned()));
    query.extend(args.timestamps.then(|| "timestamps=true".to_owned()));
    query.extend(tail.map(|lines| format!("tailLines={lines}")));
    query.extend(args.since_seconds.map(|seconds| format!("sinceSeconds={seconds}")));
    query.join("&")
}

pub(crate) async fn print(client: dhow_client::Client, path: String, prefix: String) -> anyhow::Result<()> {
    let mut response = client.stream(Method::GET, &path, "*/*", None).await?;
    if response.status() == StatusCode::SERVICE_UNAVAILABLE {
        // The client goes on to the next control node: this one may be a witness.
        response = client.stream(Method::GET, &path, "*/*", None).await?;
    }
    let status = response.status();
    let mut body = response.into_body();
    if !status.is_success() {
        let bytes = body.collect().await.context("reading the server's response")?.to_bytes();
        return Err(refusal(status.as_u16(), &bytes).into());
    }
    let mut lines = Lines { prefix, rest: BytesMut::new() };
    while let Some(frame) = body.frame().await {
        if let Ok(data) = frame.context("the log stream was interrupted")?.into_data() {
            output::write_all(&lines.add(&data));
        }
    }
    output::write_all(&lines.rest);
    Ok(())
}

/// Whole lines, each behind its prefix, so that those of several pods do not mix. Without a prefix all goes through.
struct Lines {
    prefix: String,
    rest: BytesMut,
}

impl Lines {
    fn add(&mut self, data: &[u8]) -> Vec<u8> {
        if self.prefix.is_empty() {
            return data.to_vec();
        }
        let mut out = Vec::new();
        for piece in data.split_inclusive(|byte| *byte == b'\n') {
            if self.rest.is_empty() {
                self.rest.extend_from_slice(self.prefix.as_bytes());
            }
            self.rest.extend_from_slice(piece);
            if piece.ends_with(b"\n") {
                out.extend_from_slice(&self.rest.split());
            }
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_come_whole_behind_their_prefix() {
        let mut lines = Lines { prefix: "[a] ".to_owned(), rest: BytesMut::new() };
        let pieces = ["one\ntw", "o\n", "", "thr", "ee"];
        let out: Vec<_> = pieces.iter().map(|piece| String::from_utf8(lines.add(piece.as_bytes())).unwrap()).collect();
        assert_eq!(out, ["[a] one\n", "[a] two\n", "", "", ""]);
        assert_eq!(&lines.rest[..], b"[a] three");
    }
}
