//! Merges kubeconfig files, selects a context, and builds its client. The rules are those of client-go.

mod credentials;
mod file;
mod plugin;
mod profile;
mod proxy;

use crate::{Client, ClientError, Config};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dhow_files::read_user_text;
use dhow_pki::Identity;
use file::{Cluster, Context, File, Named, Text, User};
use std::ffi::OsString;
use std::path::{Path, PathBuf};

/// Fields that make no difference to this client.
const HARMLESS: [&str; 2] = ["extensions", "disable-compression"];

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
        /// The I/O error.
        source: std::io::Error,
    },
    /// The file is not a kubeconfig.
    #[error("the kubeconfig `{}` is malformed", path.display())]
    Parse {
        /// The file.
        path: PathBuf,
        /// The parser's error.
        source: dhow_yaml::YamlError,
    },
    /// Something that it refers to is missing or unreadable.
    #[error("the kubeconfig `{}`: {what}", path.display())]
    Incomplete {
        /// The file.
        path: PathBuf,
        /// The reason.
        what: String,
    },
    /// Its address, certificates or credentials cannot be used.
    #[error(transparent)]
    Client(#[from] ClientError),
}

/// The entries of one or more kubeconfig files. The first file that has an entry wins.
#[derive(Default)]
pub struct Kubeconfig {
    paths: Vec<PathBuf>,
    current_context: String,
    clusters: Vec<Named<Cluster>>,
    contexts: Vec<Named<Context>>,
    users: Vec<Named<User>>,
}

/// Settings that command-line flags override.
#[derive(Clone, Debug, Default)]
pub struct Overrides {
    /// The context to use instead of the current one.
    pub context: Option<String>,
    /// The user to impersonate.
    pub as_user: Option<String>,
    /// The groups of that user.
    pub as_groups: Vec<String>,
}

/// A context, with the entries that it names.
struct Selected {
    config: Config,
    context: Context,
    cluster: Cluster,
    user: User,
    user_dir: PathBuf,
}

impl Config {
    /// Reads a kubeconfig that Dhow wrote. For a user's own, which may have any field, see [`Kubeconfig::client`].
    pub fn from_kubeconfig(path: &Path) -> Result<Self, ConfigError> {
        Ok(Kubeconfig::read(path)?.select(None)?.config)
    }
}

impl Kubeconfig {
    /// Reads one file.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        Self::default().with_file(path)
    }

    /// Reads the files in the value of `KUBECONFIG`, or else the usual ones. Files that do not exist are skipped.
    pub fn find(named: Option<OsString>, usual: &[PathBuf]) -> Result<Self, ConfigError> {
        let paths = named.as_ref().map_or_else(|| usual.to_vec(), |named| std::env::split_paths(named).collect());
        let mut present = paths.iter().filter(|path| path.try_exists().unwrap_or(true));
        let merged = present.try_fold(Self::default(), |merged, path| merged.with_file(path))?;
        match named {
            _ if !merged.paths.is_empty() => Ok(merged),
            Some(named) => Err(ConfigError::NamedNotFound { named: named.to_string_lossy().into_owned() }),
            None => Err(ConfigError::NotFound { usual: usual.first().cloned().unwrap_or_default() }),
        }
    }

    /// Returns the names of the contexts.
    pub fn context_names(&self) -> impl Iterator<Item = &str> {
        self.contexts.iter().map(|context| context.name.as_str())
    }

    /// Builds the client of a context, and reports the fields that it ignores. Blocks while a credential plugin runs for
    /// the first time, so that a login is not cut short by the timeout of a request.
    pub fn client(&self, overrides: Overrides, warn: impl FnMut(String)) -> Result<Client, ConfigError> {
        let Overrides { context, as_user, as_groups } = overrides;
        let mut selected = self.select(context.as_deref().filter(|name| !name.is_empty()))?;
        if as_user.is_some() {
            selected.user.as_name = Text(as_user);
        }
        if !as_groups.is_empty() {
            selected.user.as_groups = Some(as_groups);
        }
        let ignored = selected.ignored().map_err(|what| self.invalid(what))?;
        ignored.into_iter().map(|what| self.invalid(what).to_string()).for_each(warn);
        let profile = profile::UserProfile::new(&selected).map_err(|what| self.invalid(what))?;
        Ok(profile.into_client(selected.config)?)
    }

    fn with_file(self, path: &Path) -> Result<Self, ConfigError> {
        let text = read_user_text(path).map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
        self.with(path, &text)
    }

    fn with(mut self, path: &Path, text: &str) -> Result<Self, ConfigError> {
        // Of a repeated key, `kubectl` takes the last value.
        let file = dhow_yaml::document(text).and_then(|document| document.root.to_type::<File>());
        let file = file.map_err(|source| ConfigError::Parse { path: path.to_owned(), source })?;
        if self.current_context.is_empty() {
            self.current_context = file.current_context.unwrap_or_default();
        }
        add(&mut self.clusters, file.clusters, path);
        add(&mut self.contexts, file.contexts, path);
        add(&mut self.users, file.users, path);
        self.paths.push(path.to_owned());
        Ok(self)
    }

    fn select(&self, context: Option<&str>) -> Result<Selected, ConfigError> {
        self.resolve(context).map_err(|what| self.invalid(what))
    }

    fn resolve(&self, wanted: Option<&str>) -> Result<Selected, String> {
        let found = match wanted {
            Some(name) => find(&self.contexts, "context", name),
            None if self.current_context.is_empty() => Err("it has no current-context".to_owned()),
            None => find(&self.contexts, "current-context", &self.current_context),
        };
        let (context, _) = found.map_err(|why| {
            let names: Vec<&str> = self.context_names().collect();
            if names.is_empty() { why } else { format!("{why}; pass --context with one of: {}", names.join(", ")) }
        })?;
        let (cluster, cluster_dir) = find(&self.clusters, "cluster", context.cluster.get().unwrap_or_default())?;
        let user = context.user.get().map(|name| find(&self.users, "user", name));
        let (user, user_dir) = user.transpose()?.unwrap_or_default();
        let cert = pem("client-certificate", &user.client_certificate_data, &user.client_certificate, &user_dir)?;
        let identity = match (cert, pem("client-key", &user.client_key_data, &user.client_key, &user_dir)?) {
            (Some(cert_pem), Some(key_pem)) => Some(Identity { cert_pem, key_pem }),
            (None, None) => None,
            _ => return Err("a client certificate and its key must be set together".to_owned()),
        };
        let server = cluster.server.get().ok_or("its cluster has no `server`")?.trim_end_matches('/');
        let server = if server.contains("://") { server.to_owned() } else { format!("https://{server}") };
        let authority = &cluster.certificate_authority;
        let data = &cluster.certificate_authority_data;
        let config = Config {
            others: cluster.servers_besides(&server),
            server,
            ca_pem: pem("certificate-authority", data, authority, &cluster_dir)?,
            identity,
            token: user.token.get().map(|token| token.trim().to_owned()),
            namespace: context.namespace.get().unwrap_or("default").to_owned(),
        };
        Ok(Selected { config, context, cluster, user, user_dir })
    }

    fn invalid(&self, what: String) -> ConfigError {
        let paths: Vec<String> = self.paths.iter().map(|path| path.display().to_string()).collect();
        ConfigError::Incomplete { path: paths.join(":").into(), what }
    }
}

impl Selected {
    /// Describes the fields that have no effect. Fails if the user has no credential besides such a field.
    fn ignored(&self) -> Result<Vec<String>, String> {
        let Self { config, context, cluster, user, .. } = self;
        let is_anonymous = config.identity.is_none()
            && config.token.is_none()
            && user.token_file.get().is_none()
            && user.exec.is_none();
        let entries = [("context", &context.others), ("cluster", &cluster.others), ("user", &user.others)];
        let mut ignored = Vec::new();
        for (entry, fields) in entries.into_iter().chain(user.exec.iter().map(|exec| ("user.exec", &exec.others))) {
            for (field, _) in
                fields.iter().filter(|(field, value)| value.is_some() && !HARMLESS.contains(&field.as_str()))
            {
                let what = format!("`{entry}.{field}` is not supported");
                if entry == "user" && is_anonymous {
                    return Err(format!("{what}: use `exec`, `token`, `tokenFile` or a client certificate"));
                }
                ignored.push(format!("{what}, and is ignored"));
            }
        }
        if config.ca_pem.is_some() && cluster.insecure_skip_tls_verify == Some(true) {
            ignored.push("`insecure-skip-tls-verify` is ignored, because the cluster has a CA".to_owned());
        }
        Ok(ignored)
    }
}

fn add<T>(known: &mut Vec<Named<T>>, more: Option<Vec<Named<T>>>, path: &Path) {
    let dir = path.parent().unwrap_or(Path::new(""));
    for entry in more.into_iter().flatten() {
        if known.iter().all(|known| known.name != entry.name) {
            known.push(Named { dir: dir.to_owned(), ..entry });
        }
    }
}

/// Returns an entry and the directory of its file.
fn find<T: Clone + Default>(list: &[Named<T>], what: &str, name: &str) -> Result<(T, PathBuf), String> {
    let entry =
        list.iter().find(|entry| entry.name == name).ok_or_else(|| format!("its {what} `{name}` is not defined"))?;
    Ok((entry.value.clone().unwrap_or_default(), entry.dir.clone()))
}

fn pem(field: &str, data: &Text, file: &Text, dir: &Path) -> Result<Option<String>, String> {
    if let Some(data) = data.get() {
        let bytes = STANDARD.decode(data.split_whitespace().collect::<String>());
        let bytes = bytes.map_err(|err| format!("`{field}-data` is not base64: {err}"))?;
        return String::from_utf8(bytes).map(Some).map_err(|err| format!("`{field}-data`: {err}"));
    }
    let Some(file) = file.get().map(|file| dir.join(file)) else { return Ok(None) };
    read_user_text(&file).map(Some).map_err(|err| format!("`{field}`: `{}`: {err}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SERVERS_EXTENSION;

    const GOOD: &str = "
apiVersion: v1
kind: Config
current-context: dhow
clusters: [{name: c, cluster: {server: 'https://127.0.0.1:6443/', certificate-authority-data: Q0E=}}]
contexts: [{name: dhow, context: {cluster: c, user: u, namespace: shop}}]
users: [{name: u, user: {token: t}}]
";

    #[test]
    fn an_error_does_not_quote_the_file() {
        for text in ["-----BEGIN PRIVATE KEY-----\nsecret", "users: [{name: u, user: secret}]"] {
            let message = dhow_types::Chain(&parse(text).unwrap_err()).to_string();
            assert!(message.contains("invalid type: string, expected") && !message.contains("secret"), "{message}");
        }
    }

    fn parse(text: &str) -> Result<Config, ConfigError> {
        Ok(Kubeconfig::default().with(Path::new("k"), text)?.select(None)?.config)
    }

    fn from_named(named: Option<OsString>, usual: &Path) -> Result<Config, ConfigError> {
        Ok(Kubeconfig::find(named, &[usual.to_owned()])?.select(None)?.config)
    }

    #[test]
    fn the_current_context_is_taken() {
        let config = parse(GOOD).unwrap();
        assert_eq!((config.server.as_str(), config.namespace.as_str()), ("https://127.0.0.1:6443", "shop"));
        assert_eq!((config.ca_pem.as_deref(), config.token.as_deref()), (Some("CA"), Some("t")));
    }

    #[test]
    fn the_dialect_is_that_of_kubectl() {
        let text = GOOD
            .replace("{token: t}", "{<<: {token: 0123}}")
            .replace("{server", "{insecure-skip-tls-verify: no, server");
        assert_eq!(parse(&text).unwrap().token.as_deref(), Some("0123"));
        let repeated = GOOD.replace("{token: t}", "{token: first, token: last}");
        assert_eq!(parse(&repeated).unwrap().token.as_deref(), Some("last"));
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
        let config = from_named(named(&["absent", "a", "empty", "sub/b"]), Path::new("x")).unwrap();
        assert_eq!((config.server.as_str(), config.token.as_deref()), ("https://b:1", Some("of-a")));
        assert_eq!(config.ca_pem.as_deref(), Some("PEM"));
        for (named, expected) in [
            (named(&["absent"]), "absent`, which does not exist"),
            (None, "there is no `/nowhere/x`"),
            (named(&["a"]), "its current-context `two` is not defined"),
        ] {
            let err = from_named(named, Path::new("/nowhere/x")).unwrap_err().to_string();
            assert!(err.contains(expected), "{err}");
        }
    }

    #[test]
    fn unsupported_and_invalid_fields_are_named() {
        let base = GOOD.replace("certificate-authority-data: Q0E=", "insecure-skip-tls-verify: true");
        for (from, to, expected) in [
            ("token: t", "auth-provider: {name: oidc}", "`user.auth-provider` is not supported: use `exec`"),
            ("token: t", "token-file: t", "`user.token-file` is not supported: use"),
            ("token: t", "token: t, username: a", "`user.username` is not supported, and is ignored"),
            ("true", "true, proxy: x", "`cluster.proxy` is not supported, and is ignored"),
            ("true", "true, proxy-url: 'ftp://a:secret@b'", "`proxy-url`"),
            ("true", "true, tls-server-name: 'a b'", "`tls-server-name`"),
            ("token: t", "token: t, as-groups: [a]", "needs a user"),
            ("token: t", "tokenFile: /nowhere/t", "`/nowhere/t`"),
            ("token: t", r#"token: "a\nb""#, "`token`"),
            ("token: t", "exec: {command: a, apiVersion: v0}", "`exec.apiVersion`"),
            ("current-context: dhow", "", "--context with one of: dhow"),
            ("token: t", "token: t, exec: {command: /nowhere}, client-key: '', auth-provider: null", ""),
            ("users: [", "users: [{name: other, user: {auth-provider: {}}}, {name: 1}, ", ""),
            ("clusters: [", "clusters: [{name: other, cluster: {extensions: null}}, ", ""),
            ("user: u, ", "", ""),
        ] {
            let file = Kubeconfig::default().with(Path::new("k"), &base.replace(from, to));
            let mut said = String::new();
            let failed = file.unwrap().client(Overrides::default(), |warning| said.push_str(&warning)).err();
            said.extend(failed.map(|error| error.to_string()));
            assert!(said.contains(expected) && said.is_empty() == expected.is_empty(), "{to}: {said}");
            assert!(!said.contains("secret"), "{said}");
        }
    }

    #[test]
    fn files_from_windows_are_read() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = format!("\u{feff}{}", GOOD.trim().replace('\n', "\r\n"));
        for bytes in [text.encode_utf16().flat_map(u16::to_le_bytes).collect(), text.into_bytes()] {
            std::fs::write(&file, bytes).unwrap();
            assert_eq!(Config::from_kubeconfig(file.path()).unwrap().namespace, "shop");
        }
    }
}
