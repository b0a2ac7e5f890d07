//! The API server's address and the client's credentials, read from a kubeconfig or assembled by a node.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dhow_pki::Identity;
use serde::Deserialize;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

/// The extension of a kubeconfig's cluster that lists the addresses of all its API servers.
pub const SERVERS_EXTENSION: &str = "dhow.dev/servers";

/// Whom to call and as whom.
#[derive(Clone, Debug)]
pub struct Config {
    /// `https://host:port`.
    pub server: String,
    /// Further addresses of the same API, for when that one cannot be reached.
    pub others: Vec<String>,
    /// The CA that the server's certificate must come from.
    pub ca_pem: Option<String>,
    /// The client certificate to show.
    pub identity: Option<Identity>,
    /// The bearer token to send.
    pub token: Option<String>,
    /// The namespace that commands mean when none is named.
    pub namespace: String,
}

/// Why a kubeconfig cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// `KUBECONFIG` is not set, and the usual file is not there.
    #[error(
        "no kubeconfig found: KUBECONFIG is not set, and there is no `{}`. `dhow up` creates that file; `dhow server` prints \
         the path of its own",
        usual.display()
    )]
    NotFound {
        /// The file that is read without `KUBECONFIG`.
        usual: PathBuf,
    },
    /// None of the files that `KUBECONFIG` names is there.
    #[error("no kubeconfig found: KUBECONFIG names `{named}`, which does not exist")]
    NamedNotFound {
        /// The value of `KUBECONFIG`.
        named: String,
    },
    /// The file cannot be read.
    #[error("reading the kubeconfig `{}`", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// What the system said.
        source: std::io::Error,
    },
    /// The file is not a kubeconfig.
    #[error("the kubeconfig `{}` is malformed", path.display())]
    Parse {
        /// The file.
        path: PathBuf,
        /// What the parser said.
        source: serde_yaml::Error,
    },
    /// Something that it refers to is missing or unreadable.
    #[error("the kubeconfig `{}`: {what}", path.display())]
    Incomplete {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        what: String,
    },
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct File {
    #[serde(default)]
    current_context: Option<String>,
    #[serde(default)]
    clusters: Option<Vec<Named<ClusterBox>>>,
    #[serde(default)]
    contexts: Option<Vec<Named<ContextBox>>>,
    #[serde(default)]
    users: Option<Vec<Named<UserBox>>>,
}

#[derive(Deserialize)]
struct Named<T> {
    name: String,
    /// The file that it stands in: paths in it begin at that file's directory.
    #[serde(skip)]
    origin: PathBuf,
    #[serde(flatten)]
    value: T,
}

#[derive(Deserialize)]
struct ClusterBox {
    cluster: Cluster,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Cluster {
    server: String,
    certificate_authority: Option<PathBuf>,
    certificate_authority_data: Option<String>,
    #[serde(default)]
    extensions: Vec<Extension>,
}

/// What a tool notes in a kubeconfig for itself.
#[derive(Deserialize)]
struct Extension {
    name: String,
    #[serde(default)]
    extension: serde_yaml::Value,
}

impl Cluster {
    /// The API's further addresses, in the order of the file: `kubectl` knows one address a cluster.
    fn others(&self) -> Vec<String> {
        let noted = self.extensions.iter().filter(|noted| noted.name == SERVERS_EXTENSION);
        // Earlier releases wrote the list without an object around it.
        let lists = noted.map(|noted| noted.extension.get("servers").unwrap_or(&noted.extension));
        let urls = lists.filter_map(|list| list.as_sequence()).flatten().filter_map(|url| url.as_str());
        let server = self.server.trim_end_matches('/');
        urls.map(|url| url.trim_end_matches('/')).filter(|url| *url != server).map(str::to_owned).collect()
    }
}

#[derive(Deserialize)]
struct ContextBox {
    context: Context,
}

#[derive(Deserialize)]
struct Context {
    cluster: String,
    user: String,
    namespace: Option<String>,
}

#[derive(Deserialize)]
struct UserBox {
    #[serde(default)]
    user: Option<User>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "kebab-case")]
struct User {
    client_certificate: Option<PathBuf>,
    client_certificate_data: Option<String>,
    client_key: Option<PathBuf>,
    client_key_data: Option<String>,
    token: Option<String>,
}

impl Config {
    /// Reads a kubeconfig file and takes its current context.
    pub fn from_kubeconfig(path: &Path) -> Result<Self, ConfigError> {
        Merged::default().with_file(path)?.config()
    }

    /// Reads the files that `KUBECONFIG` names as if they were one, or `fallback` if it is not set. As for `kubectl`, the
    /// first file that sets a value wins, and files that do not exist are passed over.
    pub fn from_env(fallback: &Path) -> Result<Self, ConfigError> {
        Self::from_named(std::env::var_os("KUBECONFIG").filter(|value| !value.is_empty()), fallback)
    }

    fn from_named(named: Option<OsString>, fallback: &Path) -> Result<Self, ConfigError> {
        let Some(named) = named else {
            return match fallback.exists() {
                true => Self::from_kubeconfig(fallback),
                false => Err(ConfigError::NotFound { usual: fallback.to_owned() }),
            };
        };
        let mut merged = Merged::default();
        for path in std::env::split_paths(&named).filter(|path| path.exists()) {
            merged = merged.with_file(&path)?;
        }
        if merged.paths.is_empty() {
            return Err(ConfigError::NamedNotFound { named: named.to_string_lossy().into_owned() });
        }
        merged.config()
    }
}

/// The entries of one kubeconfig after the other.
#[derive(Default)]
struct Merged {
    paths: Vec<PathBuf>,
    current_context: String,
    clusters: Vec<Named<ClusterBox>>,
    contexts: Vec<Named<ContextBox>>,
    users: Vec<Named<UserBox>>,
}

impl Merged {
    fn with_file(self, path: &Path) -> Result<Self, ConfigError> {
        let text =
            std::fs::read_to_string(path).map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
        self.with(path, &text)
    }

    fn with(mut self, path: &Path, text: &str) -> Result<Self, ConfigError> {
        let file: Option<File> =
            serde_yaml::from_str(text).map_err(|source| ConfigError::Parse { path: path.to_owned(), source })?;
        let file = file.unwrap_or_default();
        if self.current_context.is_empty() {
            self.current_context = file.current_context.unwrap_or_default();
        }
        add(&mut self.clusters, file.clusters, path);
        add(&mut self.contexts, file.contexts, path);
        add(&mut self.users, file.users, path);
        self.paths.push(path.to_owned());
        Ok(self)
    }

    fn config(&self) -> Result<Config, ConfigError> {
        let paths: Vec<String> = self.paths.iter().map(|path| path.display().to_string()).collect();
        let incomplete = |what: String| ConfigError::Incomplete { path: paths.join(":").into(), what };
        let context = find(&self.contexts, &self.current_context)
            .ok_or_else(|| incomplete(format!("its current-context `{}` is not defined", self.current_context)))?;
        let context = &context.value.context;
        let cluster = find(&self.clusters, &context.cluster)
            .ok_or_else(|| incomplete(format!("its cluster `{}` is not defined", context.cluster)))?;
        let user = find(&self.users, &context.user)
            .ok_or_else(|| incomplete(format!("its user `{}` is not defined", context.user)))?;
        let (none, origins) = (User::default(), (&cluster.origin, &user.origin));
        let (cluster, user) = (&cluster.value.cluster, user.value.user.as_ref().unwrap_or(&none));
        let pem = |field: &str, data: &Option<String>, file: &Option<PathBuf>, origin: &Path| {
            if let Some(data) = data {
                let bytes = STANDARD.decode(data).map_err(|err| incomplete(format!("`{field}-data`: {err}")))?;
                return String::from_utf8(bytes).map(Some).map_err(|err| incomplete(format!("`{field}-data`: {err}")));
            }
            let Some(file) = file else { return Ok(None) };
            let file = origin.parent().unwrap_or(Path::new("")).join(file);
            std::fs::read_to_string(&file)
                .map(Some)
                .map_err(|err| incomplete(format!("`{field}`: `{}`: {err}", file.display())))
        };
        let cert = pem("client-certificate", &user.client_certificate_data, &user.client_certificate, origins.1)?;
        let key = pem("client-key", &user.client_key_data, &user.client_key, origins.1)?;
        let identity = match (cert, key) {
            (Some(cert_pem), Some(key_pem)) => Some(Identity { cert_pem, key_pem }),
            (None, None) => None,
            _ => return Err(incomplete("a client certificate and its key must be set together".to_owned())),
        };
        let (authority, data) = (&cluster.certificate_authority, &cluster.certificate_authority_data);
        Ok(Config {
            server: cluster.server.trim_end_matches('/').to_owned(),
            others: cluster.others(),
            ca_pem: pem("certificate-authority", data, authority, origins.0)?,
            identity,
            token: user.token.clone(),
            namespace: context.namespace.clone().unwrap_or_else(|| "default".to_owned()),
        })
    }
}

/// Adds the entries of a file whose names are new.
fn add<T>(known: &mut Vec<Named<T>>, more: Option<Vec<Named<T>>>, origin: &Path) {
    for entry in more.into_iter().flatten() {
        if find(known, &entry.name).is_none() {
            known.push(Named { origin: origin.to_owned(), ..entry });
        }
    }
}

fn find<'a, T>(list: &'a [Named<T>], name: &str) -> Option<&'a Named<T>> {
    list.iter().find(|entry| entry.name == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = "
apiVersion: v1
kind: Config
current-context: dhow
clusters: [{name: c, cluster: {server: 'https://127.0.0.1:6443/', certificate-authority-data: Q0E=}}]
contexts: [{name: dhow, context: {cluster: c, user: u, namespace: shop}}]
users: [{name: u, user: {token: t}}]
";

    fn parse(text: &str) -> Result<Config, ConfigError> {
        Merged::default().with(Path::new("k"), text)?.config()
    }

    #[test]
    fn the_current_context_is_taken() {
        let config = parse(GOOD).unwrap();
        assert_eq!((config.server.as_str(), config.namespace.as_str()), ("https://127.0.0.1:6443", "shop"));
        assert_eq!((config.ca_pem.as_deref(), config.token.as_deref()), (Some("CA"), Some("t")));
    }

    #[test]
    fn the_other_servers_of_the_cluster_are_known() {
        let urls = "[https://10.0.0.2:6443, 'https://127.0.0.1:6443', https://10.0.0.3:6443/]";
        for urls in [format!("{{servers: {urls}}}"), urls.to_owned()] {
            let extensions = format!(
                "cluster: {{extensions: [{{name: x.y/z, extension: {{a: b}}}}, {{name: {SERVERS_EXTENSION}, extension: {urls}}}], "
            );
            let config = parse(&GOOD.replace("cluster: {", &extensions)).unwrap();
            assert_eq!(config.server, "https://127.0.0.1:6443");
            assert_eq!(config.others, ["https://10.0.0.2:6443", "https://10.0.0.3:6443"]);
        }
    }

    #[test]
    fn what_is_missing_is_named() {
        for (from, to, expected) in [
            ("current-context: dhow", "current-context: x", "its current-context `x` is not defined"),
            ("cluster: c,", "cluster: d,", "its cluster `d` is not defined"),
            ("Q0E=", "'?'", "`certificate-authority-data`"),
            ("token: t", "client-key-data: Q0E=", "a client certificate and its key must be set together"),
        ] {
            let err = parse(&GOOD.replace(from, to)).unwrap_err().to_string();
            assert!(err.contains(expected), "{err}");
        }
    }

    #[test]
    fn files_are_read_as_one_and_the_first_to_set_a_value_wins() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
        // The usual way to switch: a small file that only names the context, before the one that defines it.
        write("a", "current-context: two\nusers: [{name: u, user: {token: of-a}}]\nclusters: null\n");
        std::fs::create_dir(dir.path().join("sub")).unwrap();
        write("sub/ca.pem", "PEM");
        write(
            "sub/b",
            "current-context: one
contexts: [{name: two, context: {cluster: c, user: u}}]
clusters: [{name: c, cluster: {server: 'https://b:1', certificate-authority: ca.pem}}]
users: [{name: u, user: {token: of-b}}]",
        );
        write("empty", "");
        let named =
            |names: &[&str]| Some(std::env::join_paths(names.iter().map(|name| dir.path().join(name))).unwrap());
        let config = Config::from_named(named(&["absent", "a", "empty", "sub/b"]), Path::new("x")).unwrap();
        assert_eq!((config.server.as_str(), config.token.as_deref()), ("https://b:1", Some("of-a")));
        assert_eq!(config.ca_pem.as_deref(), Some("PEM"));
        for (named, expected) in [
            (named(&["absent"]), "absent`, which does not exist"),
            (None, "there is no `/nowhere/x`"),
            (named(&["a"]), "its current-context `two` is not defined"),
        ] {
            let err = Config::from_named(named, Path::new("/nowhere/x")).unwrap_err().to_string();
            assert!(err.contains(expected), "{err}");
        }
    }
}
