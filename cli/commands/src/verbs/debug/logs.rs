//! `dhow logs`: prints container logs.

mod compat;
mod search;

use crate::kube::{Global, Session, escape, items, name_of, pod_name};
use crate::listing::Format;
use crate::output;
use anyhow::{Context as _, anyhow, bail};
use bytes::BytesMut;
use dhow_api::meta;
use dhow_client::{ClientError, refusal, resource_path};
use dhow_tasks::boxed;
use dhow_types::Time;
use http::{Method, StatusCode};
use http_body_util::BodyExt as _;
use tokio::task::JoinSet;

/// How many lines of each pod are shown if they are chosen by labels, as by `kubectl`.
const TAIL_OF_SEVERAL: i64 = 10;

/// How many logs are followed at a time, as by `kubectl`: more would be a flood.
const FOLLOWED_MAX: usize = 5;

/// Whose log, and how much of it.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// A Pod, or TYPE/NAME of an object that owns Pods (`deployment/web`); in a search, also a workload's name
    #[arg(required_unless_present_any = ["selector", "searching", "since", "output", "json"], conflicts_with = "selector")]
    pod: Option<String>,
    #[arg(hide = true, conflicts_with_all = ["container", "all_containers"])]
    container_word: Option<String>,
    /// Print the logs of all Pods that match this label selector
    #[arg(short = 'l', long, value_name = "LABELS")]
    selector: Option<String>,
    /// The container name; required if the Pod has more than one
    #[arg(short, long)]
    container: Option<String>,
    /// Print the logs of all containers
    #[arg(long, value_name = "BOOL", default_value_t = false, action = clap::ArgAction::Set)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(conflicts_with = "container")]
    all_containers: bool,
    /// Stream new lines as they are written
    #[arg(short, long)]
    follow: bool,
    /// Print the log of the container's previous run
    #[arg(short, long, conflicts_with_all = ["output", "json"])]
    previous: bool,
    /// Number of recent lines to print, or -1 for all [default: all, or 10 per Pod with --selector, or 10000 in a search]
    #[arg(long, value_name = "LINES", allow_negative_numbers = true, value_parser = clap::value_parser!(i64).range(-1..))]
    tail: Option<i64>,
    /// Search from this time on: a duration such as 15m or 2d, or a time such as 2026-01-02T15:04:05Z. --since-time
    /// takes the same values, but starts no search
    #[arg(long, value_name = "TIME", value_parser = search::time)]
    since: Option<String>,
    #[arg(long, hide = true, conflicts_with = "since", value_parser = search::time)]
    since_time: Option<String>,
    #[arg(long, hide = true, conflicts_with_all = ["since", "since_time"])]
    since_seconds: Option<u64>,
    /// Stop after this many bytes of each log
    #[arg(long, value_name = "BYTES", conflicts_with_all = ["searching", "output", "json"])]
    limit_bytes: Option<u64>,
    /// Maximum number of logs to follow, outside a search
    #[arg(long, value_name = "COUNT", default_value_t = FOLLOWED_MAX)]
    max_log_requests: usize,
    /// Prefix each line with its timestamp
    #[arg(long)]
    timestamps: bool,
    /// Prefix each line with the name of its Pod
    #[arg(long)]
    prefix: bool,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    search: search::SearchArgs,
}

pub(crate) async fn run(mut args: Args, global: &Global) -> anyhow::Result<()> {
    args.container = args.container.take().or(args.container_word.take());
    let session = global.session()?;
    // A search can neither select a run nor count bytes.
    let searches_by_time = args.since.is_some() && !args.previous && args.limit_bytes.is_none();
    args.since = args.since.take().or(args.since_time.take());
    if args.search.is_used() || args.format.is_set() || searches_by_time {
        return search::run(&args, &session).await;
    }
    let pods = match (&args.pod, &args.selector) {
        (Some(pod), _) => vec![pod_name(&session, pod).await?],
        (None, Some(selector)) => selected(&session, selector).await?,
        (None, None) => bail!("--previous and --limit-bytes need a Pod or --selector"),
    };
    let mut wanted = Vec::new();
    for pod in &pods {
        wanted.extend(logs_of(pod, &args, &session).await?);
    }
    if args.follow && wanted.len() > args.max_log_requests {
        let count = wanted.len();
        let most = args.max_log_requests;
        bail!("{count} logs match, but at most {most} can be followed at a time: use --search or --max-log-requests");
    }
    let mut logs = JoinSet::new();
    for Log { pod, path, prefix } in wanted {
        let log = print(session.client.clone(), path, prefix);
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

/// One log to print.
struct Log {
    pod: String,
    path: String,
    prefix: String,
}

async fn logs_of(pod: &str, args: &Args, session: &Session) -> anyhow::Result<Vec<Log>> {
    let path = resource_path("", "v1", "pods", Some(&session.namespace), Some(pod));
    let log = |name: &str, more: &str| Log {
        pod: pod.to_owned(),
        path: format!("{path}/log?{more}{}", query(args)),
        prefix: if args.prefix { format!("[pod/{name}] ") } else { String::new() },
    };
    if !args.all_containers {
        return Ok(vec![log(pod, "")]);
    }
    let object = session.client.get(&path).await?;
    let lists = ["spec.initContainers", "spec.containers", "spec.ephemeralContainers"];
    let names = lists.iter().flat_map(|list| meta::list(&object, list)).map(|container| meta::text(container, "name"));
    Ok(names.map(|name| log(&format!("{pod}/{name}"), &format!("container={}&", escape(name)))).collect())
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
    let default = (args.selector.is_some() && args.since.is_none()).then_some(TAIL_OF_SEVERAL);
    let tail = args.tail.or(default).filter(|lines| *lines >= 0);
    let mut query = Vec::new();
    query.extend(args.container.as_ref().map(|name| format!("container={}", escape(name))));
    query.extend(args.follow.then(|| "follow=true".to_owned()));
    query.extend(args.previous.then(|| "previous=true".to_owned()));
    query.extend(args.timestamps.then(|| "timestamps=true".to_owned()));
    query.extend(tail.map(|lines| format!("tailLines={lines}")));
    query.extend(args.since_seconds.map(|seconds| format!("sinceSeconds={seconds}")));
    query.extend(args.since.as_deref().map(since_parameter));
    query.extend(args.limit_bytes.filter(|bytes| *bytes > 0).map(|bytes| format!("limitBytes={bytes}")));
    query.join("&")
}

/// A duration is sent as one, because the node's clock may differ from this machine's.
fn since_parameter(since: &str) -> String {
    if Time::parse(since).is_ok() {
        return format!("sinceTime={}", escape(since));
    }
    let now = dhow_tasks::now();
    let ms = dhow_logs::parse_time(since, now).map_or(0, |time| now.ms_since(time));
    format!("sinceSeconds={}", ms.div_ceil(1000).max(1))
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
