//! Parses the port arguments of `port-forward`, and resolves them to Pod ports.

use serde_json::Value as Tree;
use std::str::FromStr;

/// `[LOCAL:]REMOTE`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mapping {
    /// The port of this machine; 0 is any free one.
    pub local: u16,
    /// The port of the pod or the Service: a number or a name.
    pub remote: Port,
}

/// A port of a pod or a Service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Port {
    Number(u16),
    /// By the name that the manifest gives it.
    Name(String),
}

/// Why a port cannot be forwarded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PortError {
    /// It is none.
    #[error("`{0}` is not of the form [LOCAL:]REMOTE, such as 8080:80")]
    Form(String),
    /// A name without a local port, whose number is not known yet.
    #[error("specify the local port too: 8080:{0}, or :{0} for any free port")]
    NoLocal(String),
    /// The Service does not have it.
    #[error("service `{service}` has no port {port}; it has {known}")]
    NotOfService {
        /// The Service's name.
        service: String,
        /// The port that was asked for.
        port: String,
        /// Its ports.
        known: String,
    },
    /// No container of the pod has it.
    #[error("pod `{pod}` has no port named `{name}`")]
    NotOfPod {
        /// The pod's name.
        pod: String,
        /// The port's name.
        name: String,
    },
}

impl Port {
    fn parse(text: &str) -> Option<Self> {
        if text.bytes().all(|byte| byte.is_ascii_digit()) {
            return text.parse().ok().filter(|port| *port != 0).map(Self::Number);
        }
        let is_name = text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-');
        is_name.then(|| Self::Name(text.to_owned()))
    }
}

impl FromStr for Mapping {
    type Err = PortError;

    fn from_str(text: &str) -> Result<Self, PortError> {
        let form = || PortError::Form(text.to_owned());
        let (local, remote) = text.split_once(':').map_or((None, text), |(local, remote)| (Some(local), remote));
        let remote = Port::parse(remote).ok_or_else(form)?;
        let local = match (local, &remote) {
            (Some(""), _) => 0,
            (Some(local), _) => local.parse().map_err(|_| form())?,
            (None, Port::Number(port)) => *port,
            (None, Port::Name(name)) => return Err(PortError::NoLocal(name.clone())),
        };
        Ok(Self { local, remote })
    }
}

/// The pod's port that is meant. Those of a Service lead to its `targetPort`.
pub fn pod_port(mapping: &Mapping, service: Option<&Tree>, pod: &Tree) -> Result<u16, PortError> {
    let wanted = match service {
        None => mapping.remote.clone(),
        Some(service) => target_port(&mapping.remote, service)?,
    };
    let name = match wanted {
        Port::Number(port) => return Ok(port),
        Port::Name(name) => name,
    };
    let containers = ["containers", "initContainers"].map(|list| pod["spec"][list].as_array());
    let ports =
        containers.into_iter().flatten().flatten().filter_map(|container| container["ports"].as_array()).flatten();
    let found = ports.filter(|port| port["name"] == *name).find_map(|port| number(&port["containerPort"]));
    found.ok_or_else(|| PortError::NotOfPod { pod: text(&pod["metadata"]["name"]), name })
}

fn target_port(wanted: &Port, service: &Tree) -> Result<Port, PortError> {
    let ports = service["spec"]["ports"].as_array().map(Vec::as_slice).unwrap_or_default();
    let is_meant = |port: &&Tree| match wanted {
        Port::Number(number) => port["port"] == *number,
        Port::Name(name) => port["name"] == **name,
    };
    let Some(port) = ports.iter().find(is_meant) else {
        let known: Vec<String> = ports.iter().map(|port| port["port"].to_string()).collect();
        let port = match wanted {
            Port::Number(number) => number.to_string(),
            Port::Name(name) => format!("`{name}`"),
        };
        return Err(PortError::NotOfService {
            service: text(&service["metadata"]["name"]),
            port,
            known: known.join(", "),
        });
    };
    // A Service without cluster IP has no ports of its own: clients use the pods'.
    if service["spec"]["clusterIP"] == "None" {
        return Ok(wanted.clone());
    }
    match &port["targetPort"] {
        Tree::String(name) => Ok(Port::Name(name.clone())),
        target => Ok(number(target).or_else(|| number(&port["port"])).map_or_else(|| wanted.clone(), Port::Number)),
    }
}

fn number(tree: &Tree) -> Option<u16> {
    tree.as_u64().and_then(|port| port.try_into().ok())
}

fn text(tree: &Tree) -> String {
    tree.as_str().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn ports_are_read_as_kubectl_reads_them() {
        let number = Port::Number;
        let name = |text: &str| Port::Name(text.to_owned());
        for (text, expected) in [
            ("80", Some((80, number(80)))),
            ("8080:80", Some((8080, number(80)))),
            (":80", Some((0, number(80)))),
            ("0:80", Some((0, number(80)))),
            ("8080:http", Some((8080, name("http")))),
            (":http", Some((0, name("http")))),
            ("http", None),
            ("0", None),
            ("80:", None),
            ("70000", None),
            ("1:2:3", None),
            ("", None),
            ("a b:80", None),
        ] {
            let found = text.parse::<Mapping>().ok().map(|mapping| (mapping.local, mapping.remote));
            assert_eq!(found, expected, "{text}");
        }
    }

    #[test]
    fn a_services_port_leads_to_that_of_the_pod() {
        let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"ports": [{"name": "web", "containerPort": 8080}]}]}});
        let service = |cluster_ip: &str| {
            json!({"metadata": {"name": "s"}, "spec": {"clusterIP": cluster_ip, "ports": [
                {"name": "http", "port": 80, "targetPort": "web"}, {"port": 81, "targetPort": 9000}, {"port": 82}]}})
        };
        let usual = service("10.0.0.1");
        let headless = service("None");
        for (text, service, expected) in [
            ("1:80", Some(&usual), Ok(8080)),
            ("1:http", Some(&usual), Ok(8080)),
            ("1:81", Some(&usual), Ok(9000)),
            ("1:82", Some(&usual), Ok(82)),
            ("1:81", Some(&headless), Ok(81)),
            ("1:83", Some(&usual), Err("service `s` has no port 83; it has 80, 81, 82")),
            ("1:7", None, Ok(7)),
            ("1:web", None, Ok(8080)),
            ("1:grpc", None, Err("pod `p` has no port named `grpc`")),
        ] {
            let found = pod_port(&text.parse().unwrap(), service, &pod).map_err(|err| err.to_string());
            assert_eq!(found, expected.map_err(str::to_owned), "{text}");
        }
    }
}
