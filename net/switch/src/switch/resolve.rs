//! Resolves names: from the cluster's tables first, then through the node's resolver.

use super::{ALIASES_MAX, Switch, connect_any};
use crate::error::NetError;
use crate::pod::Pod;
use crate::pod::pod_dns::Question;
use crate::policy::egress::is_open;
use crate::stream::Stream;
use dhow_mesh::{Answer, Backends, Proto, Route};
use dhow_outbound::LookupError;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Once};
use std::task::{Context, Poll};
use tokio::sync::oneshot;

impl Switch {
    /// Connects from the node itself to a host by its name, as a pod of the namespace `default` knows it, or by its address.
    pub async fn dial_host(&self, host: &str, port: u16) -> Result<Stream, NetError> {
        let ips = match (host.parse(), self.resolve_inside(host, "default")) {
            (Ok(ip), _) => vec![ip],
            (_, Resolved::Inside(known)) => known?,
            (_, Resolved::Outside(name)) => {
                let question = Question {
                    resolver: self.0.resolver.clone(),
                    names: vec![name],
                    is_machine: true,
                    is_trusted: true,
                };
                let (done, result) = oneshot::channel();
                self.spawn(lookup(self.clone(), question, done, |_| ()));
                result.await.unwrap_or(Err(NetError::ResolverFailure))?
            }
        };
        connect_any(ips, port, |to| self.dial_for_client(to)).await
    }

    pub(crate) fn resolve_for(&self, pod: &Arc<Pod>, name: &str) -> Resolving {
        let identity = &pod.identity;
        let known = match name {
            name if !name.is_empty() && name == identity.hostname => Ok(identity.ips.iter().collect()),
            name if !pod.host(name).is_empty() => Ok(pod.host(name)),
            name if !self.may_resolve(pod, name) => Err(self.deny_lookup(pod)),
            name => match self.question(pod, name) {
                Ok(question) if question.names.is_empty() || self.is_closed() => Err(NetError::NameNotFound),
                Ok(question) => {
                    let (done, result) = oneshot::channel();
                    let named = self.allows_name(pod, name).then(|| (self.clone(), pod.clone()));
                    let note = move |ips: &[IpAddr]| {
                        if let Some((switch, pod)) = named {
                            let outside: Vec<IpAddr> =
                                ips.iter().copied().filter(|ip| !switch.is_inside(*ip)).collect();
                            pod.name(&outside, switch.now());
                        }
                    };
                    let resolver = question.resolver.on_behalf_of(&pod.identity.namespace.as_str().into());
                    self.spawn(lookup(self.clone(), Question { resolver, ..question }, done, note));
                    return Resolving(Resolution::Waits(result));
                }
                Err(ips) => Ok(ips),
            },
        };
        Resolving(Resolution::Done(Some(self.note_lookup(name, known))))
    }

    pub(crate) fn governed(&self, pod: &Arc<Pod>, host: &str, port: u16) -> Option<(SocketAddr, Arc<Backends>)> {
        if !self.tables().has_traffic_policies() {
            return None;
        }
        let ip = match host.parse() {
            Ok(ip) => ip,
            Err(_) if host == pod.identity.hostname || !pod.host(host).is_empty() || !self.may_resolve(pod, host) => {
                return None;
            }
            // Of a service with two, either leads to it.
            Err(_) => *self.question(pod, host).err()?.first()?,
        };
        let to = SocketAddr::new(ip, port);
        match self.route(Some(pod), to, Proto::Tcp) {
            // With routes, the proxy applies the policy of the Service that it forwards to.
            Route::Service(backends) if !backends.policy.is_empty() && self.handler(pod, to).is_none() => {
                Some((to, backends))
            }
            _ => None,
        }
    }

    /// Returns the name that the node's resolver is asked for first, unless the Pod or the cluster defines `name`.
    pub(crate) fn outside_name(&self, pod: &Pod, name: &str) -> Option<String> {
        let question = self.question(pod, name).ok().filter(|_| pod.host(name).is_empty() && !self.is_closed())?;
        let name = question.names.first()?.trim_end_matches('.').to_ascii_lowercase();
        (question.is_trusted && !self.tables().is_outer(&name)).then_some(name)
    }

    /// Whether the administrator has closed address ranges to Pods.
    pub(crate) fn denies_ranges(&self) -> bool {
        !self.0.denied.read().ranges.is_empty()
    }

    /// What to ask outside for a name; the error is the answer that the tables have.
    fn question(&self, pod: &Pod, name: &str) -> Result<Question, Vec<IpAddr>> {
        let dns = pod.dns();
        if !dns.knows_cluster(self) {
            return Ok(dns.question(self, name));
        }
        let mut names = Vec::new();
        for name in dns.names(name) {
            match self.resolve_inside(&name, &pod.identity.namespace) {
                Resolved::Inside(Ok(ips)) => return Err(ips),
                Resolved::Inside(Err(_)) => {}
                Resolved::Outside(full) => {
                    // With `*.shop` among the outer Services, `example.shop` may still be a public name.
                    let is_short = full.starts_with(&format!("{}.svc.", name.to_ascii_lowercase()));
                    names.push(full);
                    names.extend(is_short.then_some(name));
                }
            }
        }
        Ok(Question { resolver: self.0.resolver.clone(), names, is_machine: false, is_trusted: true })
    }

    /// Returns those of the addresses that the node's resolver gave for a name that Pods may use, and opens the ones of
    /// an outer Service.
    pub(crate) fn accept_answer(&self, name: &str, mut ips: Vec<IpAddr>) -> Vec<IpAddr> {
        ips.retain(|ip| is_open(*ip));
        let name = name.trim_end_matches('.').to_ascii_lowercase();
        let tables = self.tables();
        if tables.is_outer(&name) {
            // A tenant could give its own Service such an address.
            if let Some(ip) = ips.iter().find(|ip| tables.is_inside(**ip)) {
                static WARNING: Once = Once::new();
                WARNING.call_once(|| {
                    tracing::warn!(name, %ip, "ignoring an outer Service's address: the clusters' ranges overlap");
                });
            }
            ips.retain(|ip| !tables.is_inside(*ip));
            self.0.denied.write().open(name, ips.clone(), self.now());
        }
        ips
    }

    fn resolve_inside(&self, name: &str, namespace: &str) -> Resolved {
        let tables = self.0.tables.read();
        let mut name = name.to_owned();
        for _ in 0..ALIASES_MAX {
            match tables.resolve(&name, namespace) {
                Answer::Addresses(ips) if ips.is_empty() => return Resolved::Inside(Err(NetError::NameNotFound)),
                Answer::Addresses(ips) => return Resolved::Inside(Ok(ips)),
                Answer::NotFound => return Resolved::Inside(Err(NetError::NameNotFound)),
                Answer::NotOurs => return Resolved::Outside(name),
                Answer::Outer(full) => return Resolved::Outside(full),
                // An alias is a full name: the search list is not for it.
                Answer::Alias(alias) => name = format!("{}.", alias.trim_end_matches('.')),
            }
        }
        Resolved::Inside(Err(NetError::NameNotFound))
    }
}

enum Resolved {
    Inside(Result<Vec<IpAddr>, NetError>),
    Outside(String),
}

/// Looks a name up outside of the cluster; addresses that no pod may reach are left out. `note` sees the others first.
async fn lookup(
    switch: Switch,
    question: Question,
    mut done: oneshot::Sender<Result<Vec<IpAddr>, NetError>>,
    note: impl FnOnce(&[IpAddr]),
) {
    let Question { resolver, names, is_machine, is_trusted } = question;
    let ask = async {
        let mut found = Err(LookupError::NotFound(String::new()));
        for name in names {
            found = match is_machine {
                true => resolver.addresses(&name).await,
                false => resolver.addresses_in_domains(&name).await,
            };
            if is_trusted {
                found = found.map(|ips| switch.accept_answer(&name, ips));
            }
            if !matches!(found, Err(LookupError::NotFound(_))) {
                break;
            }
        }
        found
    };
    let found = tokio::select! {
        found = ask => found,
        () = done.closed() => return,
    };
    let result = match found {
        Ok(mut ips) => {
            ips.retain(|ip| is_open(*ip));
            if ips.is_empty() { Err(NetError::NameNotFound) } else { Ok(ips) }
        }
        Err(LookupError::NotFound(_)) => Err(NetError::NameNotFound),
        Err(error @ LookupError::Unanswered(_)) => {
            tracing::debug!(%error, "DNS lookup for a Pod failed");
            Err(NetError::ResolverFailure)
        }
    };
    // Before the answer is there: it may be used at once.
    if let Ok(ips) = &result {
        note(ips);
    }
    drop(done.send(result));
}

/// A name on its way to its addresses.
pub struct Resolving(Resolution);

enum Resolution {
    Done(Option<Result<Vec<IpAddr>, NetError>>),
    Waits(oneshot::Receiver<Result<Vec<IpAddr>, NetError>>),
}

impl Future for Resolving {
    type Output = Result<Vec<IpAddr>, NetError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.0 {
            Resolution::Done(result) => Poll::Ready(result.take().unwrap_or(Err(NetError::InvalidState))),
            Resolution::Waits(result) => {
                Pin::new(result).poll(cx).map(|done| done.unwrap_or(Err(NetError::ResolverFailure)))
            }
        }
    }
}
