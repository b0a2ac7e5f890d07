//! The permissions that a Spin component's manifest grants. Other programs may use everything.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use dhow_runtime_contract::SpinComponent;
use dhow_spin::{AllowedHosts, HostError, Variables};
use parking_lot::Mutex;

/// Different denials that are logged for a component, each once. Later ones are not logged.
const DENIALS_LOGGED_MAX: usize = 64;
/// The characters of a name or destination that a log line shows.
const SHOWN_CHARS_MAX: usize = 300;

/// Writes a line from the host to a container's log.
pub type Notes = Arc<dyn Fn(&str) + Send + Sync>;

/// The kinds of things that a manifest grants by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grant {
    /// `key_value_stores`
    Store,
    /// `sqlite_databases`
    Database,
    /// `ai_models`
    Model,
}

/// The grants of one program. Each check logs a denial, with the entry that the manifest lacks.
#[derive(Default)]
pub struct Grants(Option<Box<Declared>>);

struct Declared {
    component: Arc<SpinComponent>,
    hosts: AllowedHosts,
    notes: Notes,
    logged: Mutex<BTreeSet<String>>,
}

impl Grants {
    /// The grants of a Spin component.
    pub(crate) fn new(component: Arc<SpinComponent>, variables: &Variables, notes: Notes) -> Result<Self, HostError> {
        let hosts = AllowedHosts::new(&component.allowed_outbound_hosts, variables)?;
        Ok(Self(Some(Box::new(Declared { component, hosts, notes, logged: Mutex::default() }))))
    }

    /// Whether the program is a component of a Spin application.
    pub fn is_spin(&self) -> bool {
        self.0.is_some()
    }

    /// Returns the denials that have been logged.
    pub(crate) fn logged(&self) -> BTreeSet<String> {
        self.0.as_ref().map(|declared| declared.logged.lock().clone()).unwrap_or_default()
    }

    /// Restores [`Self::logged`] after the container was dormant.
    pub(crate) fn set_logged(&self, denials: &BTreeSet<String>) {
        self.0.iter().for_each(|declared| declared.logged.lock().clone_from(denials));
    }

    /// Whether the program may open the store, database or model with this name.
    pub fn allows(&self, kind: Grant, name: &str) -> bool {
        let Some(declared) = &self.0 else { return true };
        let (key, granted) = match kind {
            Grant::Store => ("key_value_stores", &declared.component.key_value_stores),
            Grant::Database => ("sqlite_databases", &declared.component.sqlite_databases),
            Grant::Model => ("ai_models", &declared.component.ai_models),
        };
        granted.iter().any(|granted| granted == name) || declared.deny(key, name)
    }

    /// Whether `allowed_outbound_hosts` covers this destination.
    pub(crate) fn allows_host(&self, scheme: &str, host: &str, port: u16) -> bool {
        self.check_hosts(
            |hosts| hosts.allows(scheme, host, port),
            || match host.contains(':') && !host.starts_with('[') {
                true => format!("{scheme}://[{host}]:{port}"),
                false => format!("{scheme}://{host}:{port}"),
            },
        )
    }

    /// Whether a socket may use this address. The scheme is `tcp` or `udp`.
    pub(crate) fn allows_address(&self, scheme: &str, address: SocketAddr) -> bool {
        !self.is_spin() || self.allows_host(scheme, &address.ip().to_canonical().to_string(), address.port())
    }

    /// Whether the program may send requests to the public routes of its application.
    pub(crate) fn allows_self(&self) -> bool {
        self.check_hosts(AllowedHosts::allows_self, || "http://self".to_owned())
    }

    /// Whether the program may look up the addresses of this name.
    pub(crate) fn allows_lookup(&self, name: &str) -> bool {
        self.check_hosts(|hosts| hosts.allows_lookup(name), || format!("tcp://{name}:*"))
    }

    /// Whether the program may bind a TCP socket or listen on one. No manifest can grant that.
    pub(crate) fn allows_tcp_bind(&self) -> bool {
        self.0.as_ref().inspect(|declared| declared.log("may not bind a TCP socket".to_owned())).is_none()
    }

    fn check_hosts(&self, allows: impl FnOnce(&AllowedHosts) -> bool, entry: impl FnOnce() -> String) -> bool {
        self.0.as_ref().is_none_or(|it| allows(&it.hosts) || it.deny("allowed_outbound_hosts", &entry()))
    }
}

impl Declared {
    /// Logs a denial and returns `false`.
    fn deny(&self, key: &str, entry: &str) -> bool {
        let entry: String = entry.escape_debug().take(SHOWN_CHARS_MAX).collect();
        self.log(format!("was denied access to `{entry}`; to allow it, add to spin.toml: {key} = [\"{entry}\"]"));
        false
    }

    fn log(&self, denial: String) {
        let mut logged = self.logged.lock();
        if logged.len() < DENIALS_LOGGED_MAX && !logged.contains(&denial) {
            (self.notes)(&format!("the component `{}` {denial}", self.component.id));
            logged.insert(denial);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_declared_is_granted_and_each_denial_is_logged_once() {
        let component = Arc::new(SpinComponent {
            id: "web".to_owned(),
            key_value_stores: vec!["cache".to_owned()],
            allowed_outbound_hosts: vec!["tcp://10.0.0.1:5".to_owned()],
            ..SpinComponent::default()
        });
        let lines = Arc::new(Mutex::new(Vec::new()));
        let written = lines.clone();
        let notes = Arc::new(move |line: &str| written.lock().push(line.to_owned()));
        let grants = Grants::new(component, &Variables::from_environment(&[]), notes).unwrap();
        assert!(grants.allows(Grant::Store, "cache"));
        assert!(grants.allows_address("tcp", "[::ffff:10.0.0.1]:5".parse().unwrap()));
        for _ in 0..2 {
            assert!(!grants.allows(Grant::Database, "cache") && !grants.allows_host("redis", "::1", 6379));
        }
        assert_eq!(
            *lines.lock(),
            [
                "the component `web` was denied access to `cache`; to allow it, add to spin.toml: \
                 sqlite_databases = [\"cache\"]",
                "the component `web` was denied access to `redis://[::1]:6379`; to allow it, add to spin.toml: \
                 allowed_outbound_hosts = [\"redis://[::1]:6379\"]",
            ]
        );
        assert!(!(0..1000).any(|number| grants.allows(Grant::Model, &number.to_string())));
        assert_eq!(lines.lock().len(), DENIALS_LOGGED_MAX);
        assert!(Grants::default().allows(Grant::Model, "any") && Grants::default().allows_host("a", "b", 1));
    }
}
