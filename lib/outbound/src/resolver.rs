//! Resolves host names according to the system's configuration.

use crate::connect::has_route;
use crate::exchange::{Answer, Family, Unanswered, ask, forward};
use crate::settings::Settings;
use bytes::Bytes;
use dhow_tasks::Shares;
use dhow_types::ColdSort as _;
use futures_util::future::{BoxFuture, Either, select};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant, SystemTime};

/// Limit for a whole look-up, all servers and domains together.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(20);
/// Limit for questions on their way, each with a socket of its own. Others wait.
const QUESTIONS_MAX: usize = 128;
/// Limit for answers that are kept, some 100 bytes each. Beyond it the one goes that would expire first.
const ANSWERS_MAX: usize = 4096;
/// Limits for how long an answer is kept, whatever its sender says.
const KEPT_MAX: Duration = Duration::from_secs(3600);
const KEPT_EMPTY_MAX: Duration = Duration::from_secs(30);
/// How long the other family's answer is waited for once one has come: some servers never answer for IPv6.
const OTHER_FAMILY: Duration = Duration::from_millis(500);
/// How long a server that has answered in place of a silent one is asked first.
const PREFERRED: Duration = Duration::from_secs(30);
/// How often the files are looked at for changes.
const FILES_LOOK: Duration = Duration::from_secs(1);
const FILES: [&str; 2] = ["/etc/resolv.conf", "/etc/hosts"];

/// Why a name has no addresses. The fields are the name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LookupError {
    /// It does not exist, or has no address.
    #[error("host `{0}` does not exist")]
    NotFound(String),
    /// No name server could tell. Another attempt may succeed.
    #[error("no name server responded for host `{0}`")]
    Unanswered(String),
}

/// Looks names up and keeps the answers for as long as they hold. Cheap to clone. Works in any tokio runtime.
#[derive(Clone)]
pub struct Resolver(Arc<Inner>, Owner);

/// Whose share of the questions is used; empty for the process itself.
type Owner = Arc<str>;

struct Inner {
    /// Whether the settings come from the machine's files and follow them.
    follows_files: bool,
    state: Mutex<State>,
    questions: Shares,
    turn: AtomicUsize,
}

struct State {
    settings: Arc<Settings>,
    looked: Option<Instant>,
    changed: [Option<SystemTime>; 2],
    answers: BTreeMap<(String, Family), (Instant, Vec<IpAddr>)>,
    preferred: Option<(SocketAddr, Instant)>,
}

impl fmt::Debug for Resolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Resolver").field(&self.lock().settings).finish()
    }
}

static SYSTEM: LazyLock<Resolver> =
    LazyLock::new(|| Resolver::make(Settings::default(), true, Shares::new(QUESTIONS_MAX)));

impl Resolver {
    /// The one that follows the machine's files.
    pub fn system() -> Resolver {
        SYSTEM.clone()
    }

    /// One with fixed settings.
    pub fn new(settings: Settings) -> Resolver {
        Resolver::make(settings, false, Shares::new(QUESTIONS_MAX))
    }

    /// The same resolver, whose questions count toward the share of `owner`.
    pub fn on_behalf_of(&self, owner: &Arc<str>) -> Resolver {
        Resolver(self.0.clone(), owner.clone())
    }

    /// One with fixed settings and its own answers, whose questions count toward this one's limit.
    pub fn with_settings(&self, settings: Settings) -> Resolver {
        Resolver::make(settings, false, self.0.questions.clone()).on_behalf_of(&self.1)
    }

    fn make(settings: Settings, follows_files: bool, questions: Shares) -> Resolver {
        let state = State {
            settings: Arc::new(settings),
            looked: None,
            changed: [None; 2],
            answers: BTreeMap::new(),
            preferred: None,
        };
        let turn = AtomicUsize::new(0);
        Resolver(Arc::new(Inner { follows_files, state: Mutex::new(state), questions, turn }), Owner::default())
    }

    /// The addresses of a host, the best ones first.
    pub fn addresses<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Vec<IpAddr>, LookupError>> {
        Box::pin(async move {
            let settings = self.settings();
            match self.look_up(&settings, name, settings.candidates(name)).await {
                Err(LookupError::NotFound(_)) if self.0.follows_files => self.by_system(name).await,
                found => found,
            }
        })
    }

    /// As [`Resolver::addresses`], but a single word is looked for in the search domains only: by itself it may mean
    /// something else to whoever asks.
    pub fn addresses_in_domains<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Vec<IpAddr>, LookupError>> {
        Box::pin(async move {
            let settings = self.settings();
            let mut candidates = settings.candidates(name);
            candidates.retain(|name| name.contains('.'));
            match self.look_up(&settings, name, candidates).await {
                Err(LookupError::NotFound(_)) if self.0.follows_files && is_multicast_dns(name) => {
                    self.by_system(name).await
                }
                found => found,
            }
        })
    }

    /// Passes a question on to the machine's name servers, a DNS message of any kind, and gives their answer. `None`: they
    /// have none. One that came by TCP goes on by TCP, since its answer may be long.
    pub fn forward(&self, question: Bytes, tcp: bool) -> BoxFuture<'_, Option<Bytes>> {
        Box::pin(async move {
            let settings = self.settings();
            let _turn = self.0.questions.wait(&self.1).await;
            forward(&settings, &self.servers(&settings), question, tcp || settings.tcp).await
        })
    }

    /// The domains in which the machine's programs look for short names.
    pub fn search_domains(&self) -> Vec<String> {
        self.settings().search.clone()
    }

    async fn look_up(&self, settings: &Settings, name: &str, names: Vec<String>) -> Result<Vec<IpAddr>, LookupError> {
        if let Ok(ip) = name.parse() {
            return Ok(vec![ip]);
        }
        let bare = name.trim_end_matches('.').to_ascii_lowercase();
        if let Some(ips) = settings.hosts.get(&bare) {
            return Ok(ips.clone());
        }
        if bare == "localhost" || bare.ends_with(".localhost") {
            return Ok(vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()]);
        }
        let unanswered = || LookupError::Unanswered(name.to_owned());
        let all = async {
            let began = Instant::now();
            let mut failed = false;
            for full in names {
                match self.ask_both(settings, &full).await {
                    Ok(ips) if ips.is_empty() => {}
                    Ok(ips) => return Ok(ips),
                    Err(Unanswered) => failed = true,
                }
                // Silent servers will not know the name in another domain either.
                if failed && began.elapsed() >= settings.timeout {
                    break;
                }
            }
            Err(if failed { unanswered() } else { LookupError::NotFound(name.to_owned()) })
        };
        tokio::time::timeout(LOOKUP_TIMEOUT, all).await.unwrap_or_else(|_| Err(unanswered()))
    }

    /// Asks for both families at once.
    async fn ask_both(&self, settings: &Settings, name: &str) -> Result<Vec<IpAddr>, Unanswered> {
        let ask = |family| -> BoxFuture<'_, _> { Box::pin(self.ask(settings, name, family)) };
        let (one, other) = match select(ask(Family::V4), ask(Family::V6)).await {
            Either::Left(ended) | Either::Right(ended) => ended,
        };
        let other = match &one {
            Ok(ips) if !ips.is_empty() => tokio::time::timeout(OTHER_FAMILY, other).await.unwrap_or(Err(Unanswered)),
            _ => other.await,
        };
        match (one, other) {
            (Ok(ips), Err(Unanswered)) | (Err(Unanswered), Ok(ips)) if !ips.is_empty() => Ok(ips),
            (Ok(one), Ok(other)) => {
                let mut all = [one, other].concat();
                let v6 = all.iter().copied().find(IpAddr::is_ipv6);
                let v6_first = v6.is_some_and(has_route);
                all.cold_sort_by_key(|ip| ip.is_ipv6() != v6_first);
                Ok(all)
            }
            _ => Err(Unanswered),
        }
    }

    async fn ask(&self, settings: &Settings, name: &str, family: Family) -> Result<Vec<IpAddr>, Unanswered> {
        let key = (name.to_owned(), family);
        if let Some(ips) = self.lock().answer(&key) {
            return Ok(ips);
        }
        let _turn = self.0.questions.wait(&self.1).await;
        // Somebody else may have asked the same meanwhile.
        if let Some(ips) = self.lock().answer(&key) {
            return Ok(ips);
        }
        let servers = self.servers(settings);
        let answer = ask(settings, &servers, name, family).await?;
        let ips = answer.ips.clone();
        let mut state = self.lock();
        if answer.server.is_some() && answer.server != servers.first().copied() {
            state.preferred = answer.server.map(|server| (server, Instant::now()));
        }
        state.keep(key, answer);
        Ok(ips)
    }

    /// The servers in the order in which they are asked.
    fn servers(&self, settings: &Settings) -> Vec<SocketAddr> {
        let mut servers = settings.servers.clone();
        if settings.rotate && !servers.is_empty() {
            let turn = self.0.turn.fetch_add(1, Ordering::Relaxed) % servers.len();
            servers.rotate_left(turn);
        }
        let preferred = self.lock().preferred.filter(|(_, since)| since.elapsed() < PREFERRED);
        if let Some((preferred, _)) = preferred {
            servers.cold_sort_by_key(|server| *server != preferred);
        }
        servers
    }

    /// Asks the C library, which may know sources beyond DNS (mDNS, LDAP), as `/etc/nsswitch.conf` says.
    async fn by_system(&self, name: &str) -> Result<Vec<IpAddr>, LookupError> {
        let ask = async {
            let host = (name.to_owned(), 0);
            let turn = self.0.questions.wait(&self.1).await;
            // The thread keeps the turn, because it outlasts the timeout.
            dhow_tasks::spawn_blocking(move || (host.to_socket_addrs(), turn).0).await?
        };
        let asked = tokio::time::timeout(LOOKUP_TIMEOUT, ask).await;
        let mut ips: Vec<IpAddr> = Vec::new();
        for addr in asked.into_iter().flatten().flatten() {
            if !ips.contains(&addr.ip()) {
                ips.push(addr.ip());
            }
        }
        if ips.is_empty() { Err(LookupError::NotFound(name.to_owned())) } else { Ok(ips) }
    }

    /// The settings, read anew if the files have changed.
    fn settings(&self) -> Arc<Settings> {
        let mut state = self.lock();
        if self.0.follows_files && state.looked.is_none_or(|looked| looked.elapsed() >= FILES_LOOK) {
            let changed = FILES.map(|path| std::fs::metadata(path).and_then(|meta| meta.modified()).ok());
            if state.looked.is_none() || changed != state.changed {
                let [conf, hosts] = FILES.map(|path| read(path.as_ref()));
                state.settings = Arc::new(Settings::parse(&conf, &hosts));
                state.answers.clear();
                state.preferred = None;
                state.changed = changed;
            }
            state.looked = Some(Instant::now());
        }
        state.settings.clone()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.state.lock()
    }
}

impl State {
    fn answer(&self, key: &(String, Family)) -> Option<Vec<IpAddr>> {
        self.answers.get(key).filter(|(until, _)| Instant::now() < *until).map(|(_, ips)| ips.clone())
    }

    fn keep(&mut self, key: (String, Family), answer: Answer) {
        let ttl = answer.ttl.min(if answer.ips.is_empty() { KEPT_EMPTY_MAX } else { KEPT_MAX });
        if ttl.is_zero() {
            return;
        }
        if self.answers.len() >= ANSWERS_MAX {
            let now = Instant::now();
            self.answers.retain(|_, (until, _)| now < *until);
            let first = self.answers.iter().min_by_key(|(_, (until, _))| *until).map(|(key, _)| key.clone());
            if let Some(first) = first.filter(|_| self.answers.len() >= ANSWERS_MAX) {
                self.answers.remove(&first);
            }
        }
        self.answers.insert(key, (Instant::now() + ttl, answer.ips));
    }
}

/// What is not there or not readable says nothing.
fn read(path: &Path) -> String {
    std::fs::read(path).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default()
}

/// Names of RFC 6762 are known to no name server, but to the C library of many machines.
fn is_multicast_dns(name: &str) -> bool {
    name.trim_end_matches('.').to_ascii_lowercase().ends_with(".local")
}

#[cfg(test)]
mod tests;
