//! Opens ports of this machine's loopback to one namespace of a running `dhow up`.
//!
//! Each project has a file `host-ports/NAMESPACE/PROJECT` in the data directory, with one [`HostPort`] on each line. It
//! is not an API object, because the right to write objects must not give access to the machine.

use crate::kube::Global;
use crate::project::local;
use crate::{output, paths};
use anyhow::{Context as _, ensure};
use dhow_cli_core::project::host_ports::HostPort;
use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

const DIRECTORY: &str = "host-ports";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the nodes' lookup. It reads the files for each connection, so a change takes effect at once.
pub(crate) fn routes(data_dir: &Path) -> anyhow::Result<impl Fn(&str, u8, u16) -> Option<u16> + use<>> {
    let root = data_dir.join(DIRECTORY);
    fs::create_dir_all(&root).with_context(|| format!("creating `{}`", root.display()))?;
    Ok(move |namespace: &str, alias: u8, called: u16| {
        let mut ports = files(&root.join(namespace)).flat_map(|file| read(&file));
        ports.find(|port| (port.alias, port.called) == (alias, called)).map(|port| port.machine)
    })
}

fn files(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn read(file: &Path) -> BTreeSet<HostPort> {
    fs::read_to_string(file).unwrap_or_default().lines().filter_map(HostPort::parse).collect()
}

/// The open ports of one project.
pub(crate) struct HostPorts {
    /// `None` unless the kubeconfig is in the data directory of `dhow up`.
    root: Option<PathBuf>,
    namespace: String,
    project: String,
}

impl HostPorts {
    pub(crate) fn new(global: &Global, namespace: &str, project: String) -> Self {
        let data_dir = match local::selected_kubeconfig(global) {
            Some(file) => file.parent().filter(|dir| paths::kubeconfig(dir) == file).map(Path::to_owned),
            None => paths::data_dir().ok(),
        };
        let root = data_dir.map(|dir| dir.join(DIRECTORY)).filter(|root| root.is_dir());
        Self { root, namespace: namespace.to_owned(), project }
    }

    /// Replaces the project's ports, and warns about each one on which nothing listens.
    pub(crate) fn open(&self, ports: &BTreeSet<HostPort>) -> anyhow::Result<()> {
        let numbers: BTreeSet<u16> = ports.iter().map(|port| port.machine).collect();
        let Some(directory) = self.root.as_ref().map(|root| root.join(&self.namespace)) else {
            ensure!(
                ports.iter().all(|port| port.alias == 1),
                "only a current `dhow up` on this machine can translate the ports of an external service\nhint: use the \
                 kubeconfig in its data directory, or give the service the same port on both sides"
            );
            for port in numbers {
                output::note(format!(
                    "warning: this command cannot open port {port} of the cluster's machine; it is closed to Pods \
                     unless `dhow up` has `--allow-loopback-port {port}`"
                ));
            }
            return Ok(());
        };
        if ports.is_empty() {
            return self.close();
        }
        let file = directory.join(&self.project);
        for taken in files(&directory).filter(|other| *other != file).flat_map(|other| read(&other)) {
            ensure!(
                ports.iter().all(|port| *port == taken || (port.alias, port.called) != (taken.alias, taken.called)),
                "another project in this namespace translates port {}\nhint: choose another namespace with `-n`",
                taken.called
            );
        }
        let before = read(&file);
        if before != *ports {
            let text: String = ports.iter().map(|port| format!("{port}\n")).collect();
            let written = fs::create_dir_all(&directory).and_then(|()| fs::write(&file, text));
            written.with_context(|| format!("writing `{}`", file.display()))?;
        }
        for port in numbers {
            if before.iter().all(|open| open.machine != port) {
                output::note(format!("opened port {port} of this machine to the namespace `{}`", self.namespace));
            }
            if !is_listening(port) {
                output::note(format!("warning: nothing listens on port {port} of this machine; start that server"));
            }
        }
        Ok(())
    }

    pub(crate) fn close(&self) -> anyhow::Result<()> {
        match self.root.as_ref().map(|root| root.join(&self.namespace).join(&self.project)) {
            Some(file) if file.exists() => {
                fs::remove_file(&file).with_context(|| format!("removing `{}`", file.display()))
            }
            _ => Ok(()),
        }
    }
}

fn is_listening(port: u16) -> bool {
    let connects = |ip: IpAddr| TcpStream::connect_timeout(&(ip, port).into(), CONNECT_TIMEOUT).is_ok();
    connects(Ipv4Addr::LOCALHOST.into()) || connects(Ipv6Addr::LOCALHOST.into())
}
