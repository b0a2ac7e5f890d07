//! Searches the logs of many Pods, running and deleted, and prints them in time order.

use super::{Args, compat};
use crate::kube::{Discovery, Session, checked_name, escape};
use crate::output;
use anyhow::{Context as _, bail};
use dhow_cli_core::log_lines::Format;
use dhow_cli_core::selector;
use dhow_client::ClientError;
use dhow_logs::{CONTEXT_LINES_MAX, Follower, Line, PAGE_LINES_MAX, Page, WORKLOAD_KINDS, Warning, parse_time};
use dhow_types::Time;
use http::Method;
use std::collections::BTreeSet;
use std::time::Duration;

const PATH: &str = "/dhow/v1/logs";
/// The number of lines that are printed without `--tail`. A note says if there are older ones.
const LINES_DEFAULT: usize = 10_000;
/// The same for matches with the lines around them, each of which takes a request.
const MATCHES_DEFAULT: usize = 100;
/// The number of lines that are printed first when following without `--tail` or `--since`.
const FOLLOW_LINES_DEFAULT: usize = 10;
/// Maximum number of new lines in one round of following. A note says if there were more.
const ROUND_LINES_MAX: usize = 50_000;
const ROUND_EVERY: Duration = Duration::from_secs(1);

/// The options that turn `dhow logs` into a search.
#[derive(clap::Args)]
#[group(id = "searching", multiple = true, conflicts_with = "previous")]
#[command(
    next_help_heading = "Search options (any of them, or -o, searches all matching Pods, including deleted ones)"
)]
pub(super) struct SearchArgs {
    /// Search without a further condition
    #[arg(long)]
    search: bool,
    /// Only print lines before this time
    #[arg(long, value_name = "TIME", value_parser = time, conflicts_with = "follow")]
    until: Option<String>,
    /// Only print lines that match this regular expression
    #[arg(long, value_name = "PATTERN", allow_hyphen_values = true)]
    grep: Option<String>,
    /// Ignore the case of ASCII letters in --grep
    #[arg(short, long, requires = "grep")]
    ignore_case: bool,
    /// Search all namespaces whose logs you may read
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Also print this many lines of the container before and after each match
    #[arg(short = 'C', long, value_name = "LINES", requires = "grep", conflicts_with = "follow")]
    #[arg(value_parser = clap::value_parser!(u64).range(..=CONTEXT_LINES_MAX as u64))]
    around: Option<u64>,
}

impl SearchArgs {
    pub(super) fn is_used(&self) -> bool {
        let Self { search, until, grep, ignore_case: _, all_namespaces, around: _ } = self;
        *search || *all_namespaces || until.is_some() || grep.is_some()
    }
}

pub(super) fn time(text: &str) -> Result<String, &'static str> {
    parse_time(text, Time::from_ms(0)).map(|_| text.to_owned())
}

/// The result of a search of several pages.
struct Found {
    time: Time,
    lines: Vec<Line>,
    has_older: bool,
    warnings: Vec<Warning>,
}

struct Search<'a> {
    session: &'a Session,
    /// The conditions that all requests have in common.
    query: String,
    /// The warnings of the last search, which are not repeated.
    warned: BTreeSet<Warning>,
}

pub(super) async fn run(args: &Args, session: &Session) -> anyhow::Result<()> {
    let format = Format { namespaces: args.search.all_namespaces, timestamps: args.timestamps };
    let print = |lines: &[Line]| {
        for line in lines {
            if !(args.format.is_set() && args.format.print_record(&serde_json::json!(line))) {
                output::line(format.line(line));
            }
        }
    };
    let mut search = Search { session, query: query(args, session).await?, warned: BTreeSet::new() };
    let since = args.since.clone().or(args.since_seconds.map(|seconds| format!("{seconds}s")));
    let tail = args.tail.map(|lines| usize::try_from(lines).unwrap_or(usize::MAX));
    let tail = tail.or((args.follow && since.is_none()).then_some(FOLLOW_LINES_DEFAULT));
    let default = if args.search.around.is_some() { MATCHES_DEFAULT } else { LINES_DEFAULT };
    let found = search.newest(since.as_deref().unwrap_or_default(), tail.unwrap_or(default), |_| true).await?;
    if let Some(lines) = args.search.around {
        let mut printed = BTreeSet::<String>::new();
        for line in &found.lines {
            let mut group = around(session, line, lines).await?;
            if !printed.is_empty() && !printed.contains(&group[0].id) && !args.format.is_set() {
                output::line("--");
            }
            group.retain(|line| printed.insert(line.id.clone()));
            print(&group);
        }
    } else if !args.follow {
        print(&found.lines);
    }
    if found.has_older && tail.is_none() {
        output::note(format!("Only the last {default} lines are shown; use --tail for more."));
    }
    if args.follow {
        return search.follow(found, since.as_deref(), print).await;
    }
    if found.lines.is_empty() && !found.has_older {
        if !found.warnings.is_empty() {
            bail!("no log lines found, but the search was incomplete");
        }
        output::note("No log lines found.");
    }
    Ok(())
}

/// Returns a line with its neighbors, or alone if its node cannot give them.
async fn around(session: &Session, line: &Line, lines: u64) -> anyhow::Result<Vec<Line>> {
    let [namespace, pod, node, id] = [&line.namespace, &line.pod, &line.node, &line.id].map(|text| escape(text));
    let path = format!("{PATH}?namespace={namespace}&pod={pod}&node={node}&around={id}&context={lines}");
    let page: Page = serde_json::from_slice(&session.client.text(Method::GET, &path, None).await?)?;
    page.warnings.iter().for_each(|warning| output::note(format!("warning: {}", warning.message)));
    Ok(if page.lines.iter().any(|found| found.id == line.id) { page.lines } else { vec![line.clone()] })
}

async fn query(args: &Args, session: &Session) -> anyhow::Result<String> {
    let SearchArgs { until, grep, ignore_case, all_namespaces, .. } = &args.search;
    let mut pairs = vec![
        ("namespace", (!all_namespaces).then(|| session.namespace.clone())),
        ("labelSelector", args.selector.clone()),
        ("container", args.container.clone()),
        ("until", until.clone()),
        ("grep", grep.clone()),
        ("ignoreCase", ignore_case.then(|| "true".to_owned())),
    ];
    if let Some(word) = &args.pod {
        let (key, value) = target(session, word, &args.search).await?;
        pairs.push((key, Some(value)));
    }
    Ok(pairs.into_iter().filter_map(|(key, value)| Some(format!("{key}={}&", escape(&value?)))).collect())
}

/// Returns the parameter that selects the Pods of `NAME` or `TYPE/NAME`.
async fn target(session: &Session, word: &str, args: &SearchArgs) -> anyhow::Result<(&'static str, String)> {
    let Some((kind, name)) = word.split_once('/') else {
        return Ok(("workload", checked_name("resource", word.to_owned())?));
    };
    let name = checked_name("resource", name.to_owned())?;
    let discovery = Discovery::fetch(&session.client).await?;
    let resource = discovery.find(kind)?;
    if resource.plural == "pods" {
        return Ok(("pod", name));
    }
    // Nodes know these owners of a Pod even after they are deleted.
    if WORKLOAD_KINDS.contains(&resource.kind.as_str()) {
        return Ok(("workload", format!("{}/{name}", resource.kind)));
    }
    if args.all_namespaces {
        bail!("{} cannot be searched across namespaces: use --selector", resource.label(&name));
    }
    let object = session.client.get(&resource.path(Some(&session.namespace), Some(&name))).await?;
    let selector = selector::of_pods(&object).with_context(|| format!("{} selects no pods", resource.label(&name)))?;
    Ok(("labelSelector", selector.to_string()))
}

impl Search<'_> {
    /// Prints the first result, and then new lines until interrupted. Waits if the cluster is unavailable.
    async fn follow(&mut self, first: Found, since: Option<&str>, print: impl Fn(&[Line])) -> anyhow::Result<()> {
        let since = since.and_then(|since| parse_time(since, first.time).ok());
        let mut follower = Follower::new(first.time, since, &first.lines, first.has_older);
        let mut has_failed = false;
        print(&follower.handle_lines(first.time, first.lines, &first.warnings));
        loop {
            tokio::time::sleep(ROUND_EVERY).await;
            match self.newest(follower.since(), ROUND_LINES_MAX, |line| follower.wants(line)).await {
                Ok(found) => {
                    has_failed = false;
                    if found.has_older {
                        output::note("warning: lines may be missing here: the Pods write too fast to be followed");
                    }
                    print(&follower.handle_lines(found.time, found.lines, &found.warnings));
                }
                Err(error) if !error.downcast_ref().is_some_and(is_transient) => return Err(error),
                Err(_) if std::mem::replace(&mut has_failed, true) => {}
                Err(error) => output::note(format!("warning: {error:#}; retrying")),
            }
        }
    }

    /// Fetches pages until it has the newest `count` wanted lines, and prints new warnings.
    async fn newest(&mut self, since: &str, count: usize, is_wanted: impl Fn(&Line) -> bool) -> anyhow::Result<Found> {
        let mut page = self.page(since, count, "").await?;
        let time = Time::parse(&page.time).context("reading the time of the search")?;
        let mut lines = Vec::new();
        let mut warnings = BTreeSet::new();
        loop {
            lines.extend(page.lines.into_iter().rev().filter(&is_wanted));
            warnings.extend(page.warnings);
            match &page.older {
                Some(token) if lines.len() < count => page = self.page(since, count, token).await?,
                _ => break,
            }
        }
        warnings.difference(&self.warned).for_each(|warning| output::note(format!("warning: {}", warning.message)));
        self.warned = warnings;
        let has_older = page.older.is_some() || lines.len() > count;
        lines.truncate(count);
        lines.reverse();
        Ok(Found { time, lines, has_older, warnings: self.warned.iter().cloned().collect() })
    }

    async fn page(&self, since: &str, count: usize, token: &str) -> anyhow::Result<Page> {
        let since = escape(since);
        let limit = count.clamp(1, PAGE_LINES_MAX);
        let token = escape(token);
        let path = format!("{PATH}?{}since={since}&limit={limit}&continue={token}", self.query);
        match self.session.client.text(Method::GET, &path, None).await {
            Ok(body) => serde_json::from_slice(&body).context("reading the result of the search"),
            Err(error) if compat::lacks_path(&error, PATH) => bail!("this control node cannot search logs: upgrade it"),
            Err(error) => Err(error.into()),
        }
    }
}

fn is_transient(error: &ClientError) -> bool {
    error.status().is_none_or(|status| status.code == 429 || status.code >= 500)
}
