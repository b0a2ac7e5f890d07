//! Opens ports of this machine's loopback to one namespace of a running `dhow up`.
//!
//! Each project has a file `host-ports/NAMESPACE/PROJECT` in the data directory, with one [`HostPort`] on each line. It
//! is not an API object, because the right to write objects must not give access to the machine.

use crate::kube::{Global, Session};
use crate::project::local;
use crate::{output, paths};
use anyhow::{Context as _, ensure};
use dhow_cli_core::project::host_ports::{HOST_NAME, HostPort, in_objects, settings_of};
use dhow_client::resource_path;
use serde_json::Value as Tree;
use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

const DIRECTORY: &str = "host-ports";
/// The file that tells other commands the ports of `--allow-loopback-port`. No namespace can have this name.
const OPEN_TO_ALL: &str = ".all";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the nodes' lookup. It reads the files for each connection, so a change takes effect at once.
pub(crate) fn routes(
    data_dir: &Path,
    open_to_all: &[u16],
) -> anyhow::Result<impl Fn(&str, u8, u16) -> Option<u16> + use<>> {
    let root = data_dir.join(DIRECTORY);
    write(&root.join(OPEN_TO_ALL), &open_to_all.iter().copied().map(HostPort::plain).collect())?;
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

fn write(file: &Path, ports: &BTreeSet<HostPort>) -> anyhow::Result<()> {
    let text: String = ports.iter().map(|port| format!("{port}\n")).collect();
    let written = file.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(file, text));
    written.with_context(|| format!("writing `{}`", file.display()))
}

/// Returns `None` unless the kubeconfig is in the data directory of `dhow up`.
fn local_root(global: &Global) -> Option<PathBuf> {
    let data_dir = match local::selected_kubeconfig(global) {
        Some(file) => file.parent().filter(|dir| paths::kubeconfig(dir) == file).map(Path::to_owned),
        None => paths::data_dir().ok(),
    };
    data_dir.map(|dir| dir.join(DIRECTORY)).filter(|root| root.is_dir())
}

/// Warns about the ports that objects name but cannot reach. In a local cluster, this includes the ports in the Secrets
/// and ConfigMaps that they use.
pub(crate) async fn warn_if_closed(global: &Global, session: &Session, objects: &[Tree]) {
    let root = local_root(global);
    let mut named = BTreeSet::new();
    let mut settings = BTreeSet::new();
    for object in objects {
        let namespace: &str = object["metadata"]["namespace"].as_str().unwrap_or(session.namespace.as_str());
        named.extend(in_objects([object]).into_iter().map(|port| (namespace, port)));
        if root.is_some() {
            settings.extend(settings_of(object).into_iter().map(|setting| (namespace, setting)));
        }
    }
    for (namespace, (resource, name)) in settings {
        // The rollout reports a missing object, and deploying does not need the right to read it.
        if let Ok(object) = session.client.get(&resource_path("", "v1", resource, Some(namespace), Some(name))).await {
            named.extend(in_objects([&object]).into_iter().map(|port| (namespace, port)));
        }
    }
    let Some(root) = root.filter(|root| root.join(OPEN_TO_ALL).exists()) else {
        return named.iter().for_each(|(_, port)| warn_cannot_open(port.machine));
    };
    for (namespace, port) in named {
        let number = port.machine;
        if files(&root.join(namespace)).chain([root.join(OPEN_TO_ALL)]).any(|file| read(&file).contains(&port)) {
            warn_unless_listening(number);
        } else {
            output::note(format!(
                "warning: port {number} of {HOST_NAME} is closed to the namespace `{namespace}`; restart `dhow up` \
                 with `--allow-loopback-port {number}`, or use `dhow dev`"
            ));
        }
    }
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
        Self { root: local_root(global), namespace: namespace.to_owned(), project }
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
            numbers.into_iter().for_each(warn_cannot_open);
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
            write(&file, ports)?;
        }
        for port in numbers {
            if before.iter().all(|open| open.machine != port) {
                output::note(format!("opened port {port} of this machine to the namespace `{}`", self.namespace));
            }
            warn_unless_listening(port);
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

fn warn_cannot_open(port: u16) {
    output::note(format!(
        "warning: this command cannot open port {port} of the cluster's machine; it is closed to Pods unless `dhow up` \
         has `--allow-loopback-port {port}`"
    ));
}

fn warn_unless_listening(port: u16) {
    let connects = |ip: IpAddr| TcpStream::connect_timeout(&(ip, port).into(), CONNECT_TIMEOUT).is_ok();
    if !connects(Ipv4Addr::LOCALHOST.into()) && !connects(Ipv6Addr::LOCALHOST.into()) {
        output::note(format!("warning: nothing listens on port {port} of this machine; start that server"));
    }
}
