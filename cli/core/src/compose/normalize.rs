//! Rewrites the short syntax of a Compose document to the long one, and makes its paths absolute. Values of an
//! unexpected type are left for the conversion to report.

use super::Diagnostic;
use super::node::scalar_text;
use serde_json::{Map, Value as Tree, json};
use std::net::IpAddr;
use std::path::{Component, Path, PathBuf};

/// Maximum number of ports in a range, and in `ports`. Each becomes a socket on every node. More are an error.
const PORTS_MAX: usize = 1024;

/// The bases of relative paths and of `~`.
pub(super) struct Base<'a> {
    pub(super) directory: &'a Path,
    pub(super) home: &'a str,
}

impl Base<'_> {
    fn resolve(&self, entry: &mut Tree, key: &str) {
        if let Some(Tree::String(path)) = entry.get_mut(key).filter(|path| !path.as_str().is_some_and(is_url)) {
            let in_home = path.strip_prefix('~').filter(|rest| rest.is_empty() || rest.starts_with('/'));
            let expanded = in_home.map_or(path.clone(), |rest| format!("{}{rest}", self.home));
            *path = absolute(self.directory, Path::new(&expanded)).to_string_lossy().into_owned();
        }
    }
}

/// Returns whether a build context is remote.
pub(super) fn is_url(context: &str) -> bool {
    context.contains("://") || context.starts_with("git@")
}

/// Joins two paths and resolves `.` and `..` without following links.
pub(super) fn absolute(directory: &Path, path: &Path) -> PathBuf {
    let mut out = PathBuf::new();
    for component in directory.join(path).components() {
        if component == Component::ParentDir {
            out.pop();
        } else {
            out.push(component);
        }
    }
    out
}

/// Normalizes a document in place.
pub(super) fn document(tree: &mut Tree, base: &Base<'_>) -> Result<(), Diagnostic> {
    for (section, entries) in tree.as_object_mut().into_iter().flatten() {
        for (name, entry) in entries.as_object_mut().into_iter().flatten() {
            match section.as_str() {
                "secrets" | "configs" => base.resolve(entry, "file"),
                "services" => {
                    for (key, value) in entry.as_object_mut().into_iter().flatten() {
                        let fault = |message| Diagnostic::new(format!("services.{name}.{key}"), message);
                        attribute(key, value, base).map_err(fault)?;
                    }
                }
                _ => {}
            }
        }
    }
    Ok(())
}

fn attribute(key: &str, value: &mut Tree, base: &Base<'_>) -> Result<(), String> {
    if value.is_string() && matches!(key, "env_file" | "tmpfs" | "dns" | "dns_search") {
        *value = json!([value.take()]);
    }
    match (key, &mut *value) {
        ("build", _) => {
            if value.is_string() {
                *value = json!({"context": value.take()});
            }
            base.resolve(value, "context");
        }
        ("environment" | "labels" | "annotations", Tree::Array(items)) => {
            let pair = |text: String| match text.split_once('=') {
                Some((name, value)) => (name.to_owned(), json!(value)),
                None => (text, Tree::Null),
            };
            *value = to_map(items, pair)?;
        }
        ("depends_on", Tree::Array(items)) => {
            *value = to_map(items, |name| (name, json!({"condition": "service_started", "required": true})))?;
        }
        ("networks", Tree::Array(items)) => *value = to_map(items, |name| (name, Tree::Null))?,
        ("extra_hosts", Tree::Object(hosts)) => {
            let entries = hosts.iter().flat_map(|(host, ips)| {
                let ips = ips.as_array().map_or(std::slice::from_ref(ips), Vec::as_slice);
                ips.iter().map(move |ip| format!("{host}={}", scalar_text(ip).unwrap_or_default()))
            });
            *value = entries.collect();
        }
        ("ports", Tree::Array(items)) => {
            for item in std::mem::take(items) {
                items.extend(ports(&item)?);
                if items.len() > PORTS_MAX {
                    return Err(format!("a service can publish at most {PORTS_MAX} ports"));
                }
            }
        }
        ("env_file" | "volumes" | "secrets" | "configs", Tree::Array(items)) => {
            for item in items {
                file_entry(key, item, base)?;
            }
        }
        _ => {}
    }
    Ok(())
}

fn to_map(items: &[Tree], entry: impl Fn(String) -> (String, Tree)) -> Result<Tree, String> {
    let entries = items.iter().map(|item| scalar_text(item).map(&entry));
    let map = entries.collect::<Option<Map<_, _>>>();
    map.map(Tree::Object).ok_or_else(|| "expected a map, or a list of strings; quote entries that contain `: `".into())
}

fn file_entry(key: &str, item: &mut Tree, base: &Base<'_>) -> Result<(), String> {
    if let Some(text) = item.as_str() {
        *item = match key {
            "env_file" => json!({"path": text}),
            "volumes" => volume(text)?,
            _ => json!({"source": text}),
        };
    }
    if !item.is_object() {
        return Err(format!("expected a string or a map, found `{item}`"));
    }
    let (directory, target) = match key {
        "env_file" => {
            base.resolve(item, "path");
            return Ok(());
        }
        "volumes" => ("/", item["target"].as_str()),
        "secrets" => ("/run/secrets", item["target"].as_str().or(item["source"].as_str())),
        _ => ("/", item["target"].as_str().or(item["source"].as_str())),
    };
    if let Some(target) = target {
        item["target"] = json!(absolute(Path::new(directory), Path::new(target)).to_string_lossy());
    }
    if item["type"] == "bind" {
        base.resolve(item, "source");
    }
    Ok(())
}

/// Parses `[SOURCE:]TARGET[:MODE]`.
fn volume(text: &str) -> Result<Tree, String> {
    let (source, target, modes) = match text.split(':').collect::<Vec<_>>()[..] {
        [target] if !target.is_empty() => return Ok(json!({"type": "volume", "target": target})),
        [source, target] if !source.is_empty() && !target.is_empty() => (source, target, "rw"),
        [source, target, modes] if !source.is_empty() && !target.is_empty() => (source, target, modes),
        _ => return Err(format!("`{text}` is not of the form [SOURCE:]TARGET[:MODE]")),
    };
    let kind = if source.starts_with(['.', '/', '~']) { "bind" } else { "volume" };
    let mut entry = json!({"type": kind, "source": source, "target": target});
    for mode in modes.split(',') {
        match mode {
            "rw" => {}
            "ro" => entry["read_only"] = json!(true),
            "z" | "Z" => entry["bind"]["selinux"] = json!(mode),
            "nocopy" => entry["volume"]["nocopy"] = json!(true),
            "cached" | "delegated" | "consistent" => entry["consistency"] = json!(mode),
            "shared" | "slave" | "private" | "rshared" | "rslave" | "rprivate" => {
                entry["bind"]["propagation"] = json!(mode);
            }
            _ => return Err(format!("`{text}` has the unknown mode `{mode}`")),
        }
    }
    Ok(entry)
}

/// Parses `[[IP:][PUBLISHED]:]TARGET[/PROTOCOL]`, or completes an entry in the long syntax.
fn ports(item: &Tree) -> Result<Vec<Tree>, String> {
    let Some(text) = scalar_text(item) else {
        let mut entry = item.as_object().ok_or_else(|| format!("expected a string or a map, found `{item}`"))?.clone();
        entry.entry("protocol").or_insert(json!("tcp"));
        for key in ["target", "published"] {
            if let Some(text) = entry.get(key).and_then(scalar_text) {
                entry.insert(key.to_owned(), json!(text));
            }
        }
        return Ok(vec![Tree::Object(entry)]);
    };
    let fault = |why: String| format!("`{text}` is not of the form [[IP:]PUBLISHED:]TARGET[/PROTOCOL]: {why}");
    let (addresses, protocol) = text.split_once('/').unwrap_or((&text, "tcp"));
    let (host, targets) = addresses.rsplit_once(':').unwrap_or(("", addresses));
    let (ip, published) = host.rsplit_once(':').unwrap_or(("", host));
    let ip = ip.trim_start_matches('[').trim_end_matches(']');
    if !ip.is_empty() && ip.parse::<IpAddr>().is_err() {
        return Err(fault(format!("`{ip}` is not an IP address")));
    }
    let targets = port_range(targets).map_err(fault)?;
    let published: Vec<String> = if published.is_empty() || targets.len() == 1 {
        vec![published.to_owned(); targets.len()]
    } else {
        port_range(published).map_err(fault)?.iter().map(u16::to_string).collect()
    };
    if published.len() != targets.len() {
        return Err(fault("the ranges differ in length".to_owned()));
    }
    let entry = |(target, published): (&u16, &String)| {
        let target = target.to_string();
        let protocol = protocol.to_lowercase();
        let fields = [("target", target.as_str()), ("published", published), ("host_ip", ip), ("protocol", &protocol)];
        fields.into_iter().filter(|(_, value)| !value.is_empty()).collect()
    };
    Ok(targets.iter().zip(&published).map(entry).collect())
}

/// Parses `PORT` or `FIRST-LAST`.
pub(super) fn port_range(text: &str) -> Result<Vec<u16>, String> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.parse::<u16>(), last.parse::<u16>()) {
        (Ok(first @ 1..), Ok(last)) if first <= last && usize::from(last - first) < PORTS_MAX => {
            Ok((first..=last).collect())
        }
        _ => Err(format!("`{text}` is not a port from 1 to 65535, or a range of at most {PORTS_MAX} ports")),
    }
}
