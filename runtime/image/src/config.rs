//! The node's registry configuration: a YAML file, read once at startup. Its CA and password files are read again at
//! each use.
//!
//! ```yaml
//! registries:
//!   - prefix: registry.example.com          # a host with an optional repository prefix; the longest wins
//!     mirrors: [https://mirror.example.com]  # tried first, in this order
//!     proxy: http://proxy.example.com:3128   # or `direct`; defaults to `HTTPS_PROXY`
//!     caFile: registry-ca.pem                # trusted in addition to the system's CAs
//!     username: node
//!     passwordFile: registry-password
//!     signatureKeys: [cosign.pub]            # images must be signed by one of these keys
//!   - prefix: localhost:5000
//!     plainHttp: true
//! garbageCollection: { highPercent: 85, lowPercent: 80, minAgeSeconds: 120 }
//! ```
//!
//! A mirror's path is used as a prefix: `https://a/v2/cache` gives `/v2/cache/library/app/manifests/…`, and
//! `https://a/cache`, which does not contain `v2`, gives `/cache/v2/library/app/manifests/…`.
//!
//! The prefix `cluster` matches the cluster's own registry, `file` matches files on the node, and `*` matches every
//! image. Each setting comes from the longest prefix that sets it. Relative paths are resolved against the file's
//! directory.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dhow_client::Client;
use dhow_http::{CredentialError, CredentialFile, Roots, Tls};
use dhow_outbound::{Proxies, Proxy};
use dhow_types::Chain;
use parking_lot::Mutex;
use serde::Deserialize;

use crate::Reference;
use crate::credentials::{Credential, Login, NODE};
use crate::reference::{DOCKER_HUB, DOCKER_HUB_API, normal_registry};
use crate::signature::PublicKey;

/// What the prefixes call the cluster's own registry, and the files of the node.
const CLUSTER: &str = "cluster";
const FILES: &str = "file";
const EVERYTHING: &str = "*";
/// The value of `proxy` that means none.
const DIRECT: &str = "direct";
/// A configuration is a page or two.
const CONFIG_BYTES_MAX: u64 = 1 << 20;

/// Why a configuration cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// A file that it is, or names, cannot be read.
    #[error("reading `{}`", path.display())]
    Io {
        /// Which file.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// It is not of the form that is expected.
    #[error("the registry configuration `{}` is malformed: {why}", path.display())]
    Malformed {
        /// Which file.
        path: PathBuf,
        /// What is wrong with it.
        why: String,
    },
    /// A setting has a value that cannot be.
    #[error("registry `{prefix}`: {why}")]
    Setting {
        /// The rule that it stands in.
        prefix: String,
        /// What is wrong with it.
        why: String,
    },
}

/// The file, as it is written.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct Document {
    registries: Vec<Entry>,
    garbage_collection: Thresholds,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct Entry {
    prefix: String,
    mirrors: Vec<String>,
    proxy: Option<String>,
    ca_file: Option<PathBuf>,
    plain_http: Option<bool>,
    username: Option<String>,
    password_file: Option<PathBuf>,
    signature_keys: Option<Vec<PathBuf>>,
}

/// Between which shares of the disk the store is to be: above the first, images that nothing uses are removed until the
/// second is reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Thresholds {
    /// Begins above this.
    pub high_percent: u8,
    /// Ends below this.
    pub low_percent: u8,
    /// What was used less than this ago stays: it may just have been pulled for a container that is about to start.
    pub min_age_seconds: u32,
}

impl Default for Thresholds {
    /// Those of a kubelet.
    fn default() -> Self {
        Self { high_percent: 85, low_percent: 80, min_age_seconds: 120 }
    }
}

/// What holds for the images under one prefix.
#[derive(Debug, Default)]
struct Rule {
    /// With the normal spelling of its registry.
    prefix: String,
    mirrors: Vec<Endpoint>,
    proxy: Option<Way>,
    tls: Option<Tls>,
    plain_http: Option<bool>,
    login: Option<NodeLogin>,
    keys: Option<Vec<PublicKey>>,
}

/// The node's own account at a registry.
#[derive(Debug)]
pub(crate) struct NodeLogin {
    username: String,
    password_file: CredentialFile,
}

/// How registries are reached.
#[derive(Debug)]
enum Way {
    Direct,
    Through(Proxy),
}

/// Where a registry answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Endpoint {
    /// Whether it is spoken to without TLS.
    pub(crate) plain: bool,
    /// `host`, or `host:port`.
    pub(crate) authority: String,
    /// What stands before a repository: `/v2`, or a longer path of a mirror.
    pub(crate) base: String,
}

/// Returns whether a pull may connect to an address.
type AddressFilter = fn(IpAddr) -> bool;

/// A node's settings for external registries. Empty by default, and cheap to clone.
#[derive(Clone, Default)]
pub struct Registries {
    inner: Arc<Inner>,
}

#[derive(Default)]
struct Inner {
    rules: Vec<Rule>,
    thresholds: Thresholds,
    /// For the images whose rules have no `caFile`.
    system_tls: Tls,
    address_filter: Mutex<Option<AddressFilter>>,
}

impl Registries {
    /// Reads a configuration and all files that it names.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        let malformed = |why: String| ConfigError::Malformed { path: path.to_owned(), why };
        let bytes = read(path)?;
        let text = dhow_types::decode_text(&bytes).map_err(|error| malformed(error.to_string()))?;
        let document: Document = match text.trim() {
            "" => Document::default(),
            _ => serde_yaml::from_str(&text).map_err(|error| malformed(error.to_string()))?,
        };
        Self::build(document, path.parent().unwrap_or(Path::new(".")))
    }

    fn build(document: Document, dir: &Path) -> Result<Self, ConfigError> {
        let Document { registries, garbage_collection } = document;
        let Thresholds { high_percent, low_percent, min_age_seconds: _ } = garbage_collection;
        if !(low_percent < high_percent && high_percent <= 100) {
            let why = format!("`lowPercent` ({low_percent}) must be less than `highPercent` ({high_percent})");
            return Err(ConfigError::Setting { prefix: "garbageCollection".to_owned(), why });
        }
        // Entries for different spellings of one registry are combined.
        let mut prefixes = BTreeSet::new();
        if let Some(twice) =
            registries.iter().find(|entry| !prefixes.insert(entry.prefix.trim_end_matches('/').to_owned()))
        {
            let why = "there are two entries with this prefix".to_owned();
            return Err(ConfigError::Setting { prefix: twice.prefix.clone(), why });
        }
        let rules = registries.into_iter().map(|entry| rule(entry, dir)).collect::<Result<Vec<_>, _>>()?;
        Ok(Self { inner: Arc::new(Inner { rules, thresholds: garbage_collection, ..Inner::default() }) })
    }

    /// Limits the addresses that pulls connect to, here and in all clones. Registries and mirrors that the configuration
    /// names are exempt.
    pub fn set_address_filter(&self, allows: Option<fn(IpAddr) -> bool>) {
        *self.inner.address_filter.lock() = allows;
    }

    /// Returns the filter for a registry, its token server and the targets of its redirects.
    pub(crate) fn address_filter(&self, registry: &Endpoint) -> Option<AddressFilter> {
        let is_mirror = self.inner.rules.iter().any(|rule| rule.mirrors.contains(registry));
        self.inner.address_filter.lock().filter(|_| !is_mirror && !self.names_registry(&registry.authority))
    }

    /// When images are removed.
    pub fn thresholds(&self) -> Thresholds {
        self.inner.thresholds
    }

    /// Removes the host from the name of an image if it is an API server of the cluster: other tools push to the
    /// cluster's registry under such names. A host that the configuration names stays, so that its settings apply.
    pub fn short_name<'a>(&self, image: &'a str, cluster: &Client) -> &'a str {
        let Ok(Reference { registry: Some(host), .. }) = Reference::parse(image) else { return image };
        let rest = &image[host.len() + 1..];
        let is_own = cluster.has_server(&host)
            && !self.names_registry(&host)
            && Reference::parse(rest).is_ok_and(|short| short.registry.is_none());
        if is_own { rest } else { image }
    }

    /// The places to ask for an image, in this order; each is to be asked for the same repository.
    pub(crate) fn endpoints(&self, registry: &str, name: &str) -> Vec<Endpoint> {
        let mirrors = self.setting(name, |rule| (!rule.mirrors.is_empty()).then_some(&rule.mirrors));
        let plain = self.setting(name, |rule| rule.plain_http).unwrap_or(false);
        let authority = if normal_registry(registry) == DOCKER_HUB { DOCKER_HUB_API } else { registry };
        let origin = Endpoint { plain, authority: authority.to_owned(), base: BASE.to_owned() };
        mirrors.into_iter().flatten().cloned().chain([origin]).collect()
    }

    /// The proxy between the node and a host that it asks for what lies under `name`.
    pub(crate) fn proxy(&self, name: &str, secure: bool, host: &str, port: u16) -> Option<&Proxy> {
        match self.setting(name, |rule| rule.proxy.as_ref()) {
            Some(Way::Direct) => None,
            Some(Way::Through(proxy)) => Some(proxy),
            None => Proxies::system().for_host(secure, host, port),
        }
    }

    /// Returns the node's own login for a repository at a registry or mirror.
    pub(crate) fn login(&self, place: &Endpoint, repository: &str) -> Option<&NodeLogin> {
        let name = format!("{}/{}", normal_registry(&place.authority), place.repository(repository));
        self.setting(&name, |rule| rule.login.as_ref())
    }

    /// The keys one of which must have signed the image; `None` if none need to.
    pub(crate) fn keys(&self, name: &str) -> Option<&[PublicKey]> {
        self.setting(name, |rule| rule.keys.as_deref()).filter(|keys| !keys.is_empty())
    }

    /// Whether the settings for the prefix `file` demand signatures, which a plain file cannot have.
    pub fn forbids_unsigned_files(&self) -> bool {
        self.keys(FILES).is_some()
    }

    /// TLS settings for what lies under `name`.
    pub(crate) fn tls(&self, name: &str) -> &Tls {
        self.setting(name, |rule| rule.tls.as_ref()).unwrap_or(&self.inner.system_tls)
    }

    /// Returns a setting of the most specific rule that has it, or of the first among equally specific ones.
    fn setting<'a, T>(&'a self, name: &str, of: impl Fn(&'a Rule) -> Option<T>) -> Option<T> {
        let found = self.inner.rules.iter().filter_map(|rule| Some((matched_bytes(name, &rule.prefix)?, of(rule)?)));
        found.rev().max_by_key(|(bytes, _)| *bytes).map(|(_, setting)| setting)
    }

    fn names_registry(&self, authority: &str) -> bool {
        let registry = normal_registry(authority);
        self.inner.rules.iter().any(|rule| rule.prefix.split('/').next() == Some(&registry))
    }
}

impl NodeLogin {
    /// Reads the current password.
    pub(crate) async fn read(&self) -> Result<Login, String> {
        let content = self.password_file.read().await.map_err(|error| Chain(&error).to_string())?;
        self.with_password(content)
    }

    fn with_password(&self, content: Vec<u8>) -> Result<Login, String> {
        let path = self.password_file.path().display();
        let password = String::from_utf8(content).map_err(|_| format!("`{path}` is not valid UTF-8"))?;
        let password = password.trim_end_matches(['\r', '\n']).to_owned();
        let credential = Credential::Password { username: self.username.clone(), password };
        Ok(Login { holder: Some(NODE.to_owned()), credential })
    }
}

/// What the rules' prefixes are compared with: `registry/repository`, `cluster/repository`, `file/path`.
pub(crate) fn full_name(reference: &Reference) -> String {
    let Reference { registry, repository, .. } = reference.normalized();
    format!("{}/{repository}", registry.as_deref().unwrap_or(CLUSTER))
}

/// The same of a file of the node.
pub(crate) fn file_name(path: &Path) -> String {
    format!("{FILES}{}", path.display())
}

/// Returns how much of a full name a prefix matches, if it does. It matches whole segments, so `a.b/c` does not match
/// `a.b/cd`.
fn matched_bytes(name: &str, prefix: &str) -> Option<usize> {
    if prefix == EVERYTHING {
        return Some(0);
    }
    if name.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/')) {
        return Some(prefix.len());
    }
    // A prefix with one segment after Docker Hub's name is an owner, or else a repository without one.
    let is_short_name = Reference::parse(prefix).is_ok_and(|it| it.is_on_docker_hub() && full_name(&it) == name);
    is_short_name.then_some(name.len())
}

fn rule(entry: Entry, dir: &Path) -> Result<Rule, ConfigError> {
    let Entry { prefix, mirrors, proxy, ca_file, plain_http, username, password_file, signature_keys } = entry;
    let prefix = prefix.trim_end_matches('/').to_owned();
    let refuse = |why: String| ConfigError::Setting { prefix: prefix.clone(), why };
    if prefix.is_empty() {
        return Err(refuse("each entry needs a `prefix`: a registry host, `cluster`, `file` or `*`".to_owned()));
    }
    let mirrors = mirrors.iter().map(|url| {
        let bad = || refuse(format!("the mirror `{url}` is not of the form https://host:port/path"));
        Endpoint::parse(url).ok_or_else(bad)
    });
    let mirrors = mirrors.collect::<Result<Vec<_>, _>>()?;
    let proxy = proxy.map(|address| match address.as_str() {
        DIRECT => Ok(Way::Direct),
        address => Proxy::parse(address).map(Way::Through).map_err(|err| refuse(format!("`proxy`: {err}"))),
    });
    let proxy = proxy.transpose()?;
    let tls = ca_file.map(|path| Tls::new(Roots::SystemAndFile(CredentialFile::new(dir.join(path)))));
    if let Some(tls) = &tls {
        tls.config_blocking().map_err(|error| refuse(format!("`caFile`: {}", Chain(&error))))?;
    }
    let login = match (username, password_file) {
        (None, None) => None,
        (Some(username), Some(path)) => {
            let login = NodeLogin { username, password_file: CredentialFile::new(dir.join(path)) };
            let content = login.password_file.read_blocking();
            let content = content.map_err(|CredentialError { path, source }| ConfigError::Io { path, source })?;
            login.with_password(content).map_err(|why| refuse(format!("`passwordFile`: {why}")))?;
            Some(login)
        }
        _ => return Err(refuse("`username` and `passwordFile` must be set together".to_owned())),
    };
    let key = |path: PathBuf| {
        let path = dir.join(path);
        let pem = read(&path)?;
        PublicKey::from_pem(&pem).map_err(|why| refuse(format!("the key `{}`: {why}", path.display())))
    };
    let keys = signature_keys.map(|paths| paths.into_iter().map(key).collect()).transpose()?;
    let (registry, path) = prefix.split_at(prefix.find('/').unwrap_or(prefix.len()));
    let prefix = normal_registry(registry) + path;
    Ok(Rule { prefix, mirrors, proxy, tls, plain_http, login, keys })
}

/// The protocol's own place at a host.
const BASE: &str = "/v2";

impl Endpoint {
    fn parse(url: &str) -> Option<Self> {
        let (scheme, rest) = url.trim_end_matches('/').split_once("://")?;
        let (authority, path) = rest.find('/').map_or((rest, ""), |at| rest.split_at(at));
        let plain = match scheme {
            "http" => true,
            "https" => false,
            _ => return None,
        };
        let sound = authority.parse::<http::uri::Authority>().is_ok_and(|a| !a.as_str().contains('@'));
        let sound = sound
            && !path.contains(['?', '#'])
            && !path.contains("//")
            && (path.is_empty() || path.parse::<http::Uri>().is_ok());
        let named = path.split('/').any(|part| part == "v2");
        let base = if named { path.to_owned() } else { format!("{path}{BASE}") };
        sound.then(|| Self { plain, authority: authority.to_owned(), base })
    }

    /// The repository as the registry itself knows it: below what a mirror's path names.
    pub(crate) fn repository(&self, repository: &str) -> String {
        match self.base.split_once("/v2/") {
            Some((_, below)) => format!("{below}/{repository}"),
            None => repository.to_owned(),
        }
    }

    pub(crate) fn scheme(&self) -> &'static str {
        if self.plain { "http" } else { "https" }
    }
}

fn read(path: &Path) -> Result<Vec<u8>, ConfigError> {
    let failed = |source| ConfigError::Io { path: path.to_owned(), source };
    let len = fs::metadata(path).map_err(failed)?.len();
    if len > CONFIG_BYTES_MAX {
        let why = format!("it is {len} bytes; the limit is {CONFIG_BYTES_MAX}");
        return Err(ConfigError::Malformed { path: path.to_owned(), why });
    }
    fs::read(path).map_err(failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(text: &str) -> Result<Registries, String> {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("password"), "secret\n").unwrap();
        let path = dir.path().join("registries.yaml");
        fs::write(&path, text).unwrap();
        Registries::load(&path).map_err(|err| Chain(&err).to_string())
    }

    /// Returns the user name that each endpoint of an image gets.
    fn users<'a>(registries: &'a Registries, image: &str) -> Vec<Option<&'a str>> {
        let reference = Reference::parse(image).unwrap().normalized();
        let places = registries.endpoints(reference.registry.as_deref().unwrap(), &full_name(&reference));
        let user = |place: &Endpoint| registries.login(place, &reference.repository).map(|it| it.username.as_str());
        places.iter().map(user).collect()
    }

    #[test]
    fn every_spelling_of_a_registry_has_the_same_settings() {
        for (prefix, image, applies) in [
            ("docker.io", "docker.io/team/x", true),
            ("docker.io", "index.docker.io/team/x", true),
            ("docker.io/team", "registry-1.docker.io/team/x", true),
            ("registry-1.docker.io", "docker.io/x", true),
            ("docker.io/library", "docker.io/x", true),
            ("docker.io/x", "docker.io/x", true),
            ("docker.io/x", "docker.io/library/x", true),
            ("docker.io/x", "docker.io/library/xy", false),
            ("docker.io/library", "docker.io/team/x", false),
            ("docker.io", "docker.io.example/x", false),
            ("A.example:5000", "a.EXAMPLE:5000/x", true),
        ] {
            let entry = format!("prefix: '{prefix}', username: u, passwordFile: password, mirrors: ['https://m']");
            let registries = load(&format!("registries: [{{{entry}}}]")).unwrap();
            let expected = if applies { vec![None, Some("u")] } else { vec![None] };
            assert_eq!(users(&registries, image), expected, "{prefix} {image}");
        }
        let two = "registries: [{prefix: docker.io, mirrors: ['https://m']},
            {prefix: registry-1.docker.io, username: u, passwordFile: password}]";
        assert_eq!(users(&load(two).unwrap(), "docker.io/x"), [None, Some("u")]);
    }

    #[test]
    fn a_registrys_prefix_does_not_match_an_image_of_that_name_in_the_cluster() {
        for name in ["docker.io", "docker.io.example"] {
            assert_eq!(matched_bytes(&full_name(&Reference::parse(name).unwrap()), name), None, "{name}");
        }
    }

    #[test]
    fn the_longest_prefix_that_states_a_setting_gives_it() {
        let registries = load(
            "registries:
            - {prefix: '*', mirrors: ['http://mirror:5000']}
            - {prefix: a.example, plainHttp: true}
            - {prefix: a.example/team, username: u, passwordFile: password, mirrors: ['https://m']}
            - {prefix: a.example/team/open, plainHttp: false}
            - {prefix: c.example, mirrors: ['https://m/v2/cache/', 'https://m/cache'], proxy: 'http://p:3128'}
            - {prefix: c.example/near, proxy: direct}",
        )
        .unwrap();
        let endpoints = |name: &str| {
            let found = registries.endpoints(name.split('/').next().unwrap(), name);
            found.iter().map(|e| format!("{}://{}", e.scheme(), e.authority)).collect::<Vec<_>>()
        };
        assert_eq!(endpoints("b.example/x"), ["http://mirror:5000", "https://b.example"]);
        assert_eq!(endpoints("a.example/x"), ["http://mirror:5000", "http://a.example"]);
        assert_eq!(endpoints("a.example/team"), ["https://m", "http://a.example"]);
        assert_eq!(endpoints("a.example/team/open/x"), ["https://m", "https://a.example"]);
        assert_eq!(endpoints("a.example/teams"), ["http://mirror:5000", "http://a.example"]);
        assert_eq!(endpoints("docker.io/x")[1], "https://registry-1.docker.io");
        let places = registries.endpoints("c.example", "c.example/x");
        let places: Vec<_> = places.iter().map(|e| (e.base.as_str(), e.repository("x"))).collect();
        assert_eq!(places, [("/v2/cache", "cache/x".into()), ("/cache/v2", "x".into()), ("/v2", "x".into())]);
        let proxy = |name: &str| registries.proxy(name, true, "127.0.0.1", 443).map(Proxy::authority);
        assert_eq!(
            (proxy("c.example/x").as_deref(), proxy("c.example/near"), proxy("b.example/x")),
            (Some("p:3128"), None, None)
        );
        assert_eq!(users(&registries, "a.example/team/x"), [None, Some("u")]);
        assert_eq!(users(&registries, "a.example/x"), [None, None]);
        assert_eq!(registries.thresholds(), Thresholds { high_percent: 85, low_percent: 80, min_age_seconds: 120 });
    }

    #[test]
    fn what_cannot_be_meant_is_refused_by_name() {
        for (text, part) in [
            ("registry: []", "unknown field `registry`"),
            ("registries: [{mirrors: []}]", "each entry needs a `prefix`"),
            ("registries: [{prefix: a, mirrors: ['m:5000']}]", "the mirror `m:5000`"),
            ("registries: [{prefix: a, mirrors: ['https://u@m']}]", "the mirror `https://u@m`"),
            ("registries: [{prefix: a, mirrors: ['https://m/x?y']}]", "the mirror `https://m/x?y`"),
            ("registries: [{prefix: a, proxy: 'socks5://p'}]", "`proxy`: a proxy address must"),
            ("registries: [{prefix: a, username: u}]", "must be set together"),
            ("registries: [{prefix: a}, {prefix: a/}]", "two entries"),
            ("registries: [{prefix: a, caFile: none.pem}]", "none.pem"),
            ("registries: [{prefix: a, caFile: password}]", "no PEM certificate"),
            ("registries: [{prefix: a, signatureKeys: [password]}]", "no PEM public key"),
            ("garbageCollection: {highPercent: 50, lowPercent: 60}", "must be less than"),
        ] {
            let error = load(text).err().unwrap_or_default();
            assert!(error.contains(part), "{text}: {error}");
        }
        assert!(load("").is_ok());
    }
}
