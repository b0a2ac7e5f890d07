//! Decides whether an open connection still leads to the server that a new one would reach.
//!
//! A changed Service is visible in the node's tables, and a changed name in DNS. A switch inside a load balancer is
//! invisible, and so are changed passwords and server settings, so pooled connections also have a maximum age.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use dhow_switch::{PodNet, Stream};
use tokio::time::{Instant, sleep};

pub(super) const AGE_VARIABLE: &str = "DHOW_POOL_MAX_AGE";
/// The age after which a connection is not reused. A login takes milliseconds, so this costs under 1% of its time.
const AGE_DEFAULT: Duration = Duration::from_secs(5);
/// The largest value of [`AGE_VARIABLE`].
const AGE_MAX: Duration = Duration::from_secs(24 * 3600);
/// How often a long-lived connection checks its route. The resolver caches answers, so most checks send nothing.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The path from a host name to the server of one connection.
#[derive(Clone)]
pub struct Route {
    net: PodNet,
    host: String,
    /// The address that the name resolved to.
    called: SocketAddr,
    /// The endpoint if `called` is a Service, and otherwise the same address.
    pub reached: SocketAddr,
    expires: Instant,
}

/// The maximum age of pooled connections in a container with this environment. `None` if the variable is invalid.
pub(crate) fn age_max(variables: &[(String, String)]) -> Option<Duration> {
    let Some((_, text)) = variables.iter().find(|(name, _)| name == AGE_VARIABLE) else { return Some(AGE_DEFAULT) };
    dhow_types::duration_ms(text).map(Duration::from_millis).filter(|age| *age <= AGE_MAX)
}

impl Route {
    pub(super) fn new(net: PodNet, host: &str, stream: &Stream, age_max: Duration) -> Self {
        let called = stream.peer_addr();
        let reached = stream.reached();
        Self { net, host: host.to_owned(), called, reached, expires: Instant::now() + age_max }
    }

    /// Returns the route to an address that is neither a name nor a Service.
    pub fn direct(net: PodNet, to: SocketAddr) -> Self {
        Self { net, host: to.ip().to_string(), called: to, reached: to, expires: Instant::now() + AGE_DEFAULT }
    }

    /// Whether a pool may hand out the connection in place of a new one.
    pub fn is_reusable(&self) -> bool {
        Instant::now() < self.expires && self.net.leads_to(self.called, self.reached)
    }

    /// Prevents reuse, for example because the server has been demoted.
    pub fn expire(&mut self) {
        self.expires = Instant::now();
    }

    /// Returns once the name leads to other servers. Age does not count, because replacing a subscription can lose or
    /// repeat messages. A failed lookup does not count either.
    pub async fn moved(&self) {
        loop {
            sleep(CHECK_INTERVAL).await;
            if !self.net.leads_to(self.called, self.reached) || self.has_other_addresses().await {
                return;
            }
        }
    }

    /// Waits until the route has moved and `connect` succeeds. The old connection should stay in use until then.
    pub async fn follow<T, E: std::fmt::Display, F: Future<Output = Result<T, E>>>(
        self,
        log: impl Fn(&str),
        connect: impl Fn() -> F,
    ) -> T {
        let mut has_failed = false;
        loop {
            self.moved().await;
            match connect().await {
                Ok(connection) => {
                    log("moved to another server");
                    return connection;
                }
                Err(_) if has_failed => {}
                Err(error) => log(&format!("the address has changed; staying on the old server for now: {error}")),
            }
            has_failed = true;
        }
    }

    async fn has_other_addresses(&self) -> bool {
        // The address is unspecified if a proxy resolved the name.
        self.host.parse::<IpAddr>().is_err()
            && !self.called.ip().is_unspecified()
            && self.net.resolve(&self.host).await.is_ok_and(|ips| !ips.contains(&self.called.ip()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_maximum_age_is_a_few_seconds_unless_the_container_sets_it() {
        assert_eq!(age_max(&[]), Some(Duration::from_secs(5)));
        for (text, seconds) in [("0", Some(0)), ("2m", Some(120)), ("25h", None), ("-1s", None), ("5", None)] {
            assert_eq!(age_max(&[(AGE_VARIABLE.to_owned(), text.to_owned())]), seconds.map(Duration::from_secs));
        }
    }
}
