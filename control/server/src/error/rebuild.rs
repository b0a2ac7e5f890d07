//! The hint that tells an administrator how to rebuild a control node that lost its data.

use std::net::SocketAddr;
use std::path::Path;

/// How a member comes back that lost its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rebuild {
    /// What it is called; `None` if nothing is left that says so.
    pub name: Option<String>,
    /// It votes and holds no objects.
    pub witness: bool,
    /// Another control node that holds all of its data, if any is known.
    pub other: Option<String>,
    /// It still has the certificate that it is known by, so it needs no token.
    pub has_certificate: bool,
    /// Its store is damaged, and `dhow recover` can salvage the intact part.
    pub can_salvage: bool,
}

impl Rebuild {
    /// For a member of which nothing is known but what it was started with.
    pub(crate) fn unknown(name: Option<String>, witness: bool) -> Rebuild {
        Rebuild { name, witness, other: None, has_certificate: false, can_salvage: false }
    }

    /// What there is to do, with the one command that does it, for a control node that is started with this directory
    /// and address.
    pub fn hint(&self, data_dir: &Path, bind: SocketAddr) -> String {
        let Rebuild { name, witness, other, has_certificate, can_salvage } = self;
        let salvage = format!("salvage what is intact with `dhow recover --data-dir {}`", data_dir.display());
        if *can_salvage && other.is_none() {
            return format!("{salvage}, which names the writes that are lost, and keeps the damaged files");
        }
        let verb = if data_dir.join("nodes").is_dir() { "up" } else { "server" };
        let mut command = format!("dhow {verb} --data-dir {} --bind {bind}", data_dir.display());
        if *witness {
            command.push_str(" --witness");
        }
        command.push_str(&format!(" --join {}", other.as_deref().unwrap_or("https://IP:PORT")));
        let mut token = String::new();
        if !has_certificate {
            let shown = name.as_deref().unwrap_or("NAME");
            command.push_str(&format!(" --name {shown} --token TOKEN"));
            let first = if name.is_none() {
                "`dhow member list` on that node shows which name is unreachable, and "
            } else {
                ""
            };
            token = format!(" ({first}`dhow member add {shown}` prints a token there)");
        }
        let alone = if *can_salvage { &salvage } else { "restore a backup with `dhow restore`" };
        format!("rebuild it from another control node with `{command}`{token}; if there is no other, {alone}")
    }
}
