//! Reads the configuration file of `up`, `server` and `agent`.
//!
//! Each key becomes a flag before the command line is parsed, so the flags' definitions are the only schema.

mod entries;
#[cfg(test)]
#[cfg(feature = "control")]
mod tests;

use crate::paths;
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command, ValueHint};
use dhow_node::update::{Invocation, Role};
use entries::{Entry, Fault, Value};
use std::ffi::{OsStr, OsString};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

/// The subcommands that have a configuration file.
pub(crate) const VERBS: [&str; 3] = ["up", "server", "agent"];

/// Keys of k3s, and the options that do the same. An empty one has no counterpart.
const K3S_KEYS: [(&str, &str); 27] = [
    ("node-name", "name"),
    ("node-label", "node-labels"),
    ("bind-address", "bind"),
    ("advertise-address", "bind"),
    ("https-listen-port", "bind"),
    ("server", "join"),
    ("agent-token", "agent-token-file"),
    ("token-file", "control-token-file"),
    ("write-kubeconfig", "kubeconfig"),
    ("private-registry", "registry-config"),
    ("flannel-iface", "node-interface"),
    ("etcd-s3", "backup-s3-url"),
    ("etcd-s3-bucket", "backup-s3-url"),
    ("etcd-s3-endpoint", "backup-s3-url"),
    ("etcd-snapshot-schedule-cron", "backup-hours"),
    ("etcd-snapshot-retention", "backups-kept"),
    ("node-external-ip", "node-ip"),
    ("etcd-s3-access-key", ""),
    ("etcd-s3-secret-key", ""),
    ("disable", ""),
    ("write-kubeconfig-mode", ""),
    ("node-taint", ""),
    ("kubelet-arg", ""),
    ("cluster-dns", ""),
    ("cluster-init", ""),
    ("secrets-encryption", ""),
    ("flannel-backend", ""),
];

/// Far more than all options need. A larger file is refused.
const BYTES_MAX: u64 = 64 << 10;

/// Builds the definitions. Parsing adds to them, so each parse gets its own.
type Definitions<'a> = &'a dyn Fn() -> Command;

/// A command line, with the settings that the file has added to it.
pub(crate) struct Parsed {
    pub(crate) matches: ArgMatches,
    settings: Vec<Setting>,
    /// The file, if it has added any.
    pub(crate) file: Option<PathBuf>,
    /// For the log, which does not exist yet.
    pub(crate) warnings: Vec<String>,
}

/// One value of a key, or a switch that is on.
struct Setting {
    arg: Arg,
    value: Option<OsString>,
}

impl Setting {
    fn flag(&self) -> OsString {
        let mut flag = OsString::from(format!("--{}", self.arg.get_long().unwrap_or_default()));
        flag.extend(self.value.iter().flat_map(|value| [OsStr::new("="), value]));
        flag
    }
}

impl Parsed {
    /// Whether the file gives this option a value.
    #[cfg(feature = "control")]
    pub(crate) fn sets(&self, key: &str) -> bool {
        self.settings.iter().any(|setting| setting.arg.get_long() == Some(key))
    }

    /// Returns the file's settings as YAML, if it has any. It leaves out the token, and URLs with a password or a query.
    #[cfg(feature = "control")]
    pub(crate) fn without_secrets(&self) -> Option<String> {
        let mut keys = std::collections::BTreeMap::<&str, Vec<String>>::new();
        for Setting { arg, value } in &self.settings {
            let key = arg.get_long()?;
            let value = value.as_deref().map_or("true".into(), OsStr::to_string_lossy);
            if key != "token" && !value.split_once("://").is_some_and(|(_, rest)| rest.contains(['@', '?'])) {
                keys.entry(key).or_default().push(serde_json::json!(value).to_string());
            }
        }
        let line = |(key, values): (&&str, &Vec<String>)| match &values[..] {
            [value] => format!("{key}: {value}\n"),
            values => format!("{key}: [{}]\n", values.join(", ")),
        };
        self.file.as_ref().map(|_| keys.iter().map(line).collect())
    }

    /// Returns an equivalent of the command line `words` that needs no file, for a starter's agents: a later edit must
    /// not make an update fail. A token goes into the environment, which other users cannot read.
    pub(crate) fn without_file(&self, words: &[OsString]) -> Invocation {
        let mut invocation = Invocation { args: Vec::new(), env: vec![(paths::CONFIG_ENV.into(), "/dev/null".into())] };
        let mut words = words.iter();
        while let Some(word) = words.next() {
            if word == "--config" {
                words.next();
            } else if !word.as_encoded_bytes().starts_with(b"--config=") {
                invocation.args.push(word.clone());
            }
        }
        for setting in &self.settings {
            match setting.arg.get_env().zip(setting.value.clone()) {
                Some((name, value)) => invocation.env.push((name.to_owned(), value)),
                None => invocation.args.push(setting.flag()),
            }
        }
        invocation
    }
}

/// Adds `--config` to a subcommand.
pub(crate) fn with_flag(verb: Command) -> Command {
    let help = "Read options from this YAML file, whose keys are their names; a flag overrides its key [default: \
        config.yaml in the data directory]";
    let flag = Arg::new("config").long("config").env(paths::CONFIG_ENV).value_name("FILE").help(help);
    verb.arg(flag.value_parser(clap::value_parser!(PathBuf)).display_order(0))
}

/// Parses a command line together with its configuration file.
pub(crate) fn parse(definitions: Definitions<'_>, words: &[OsString]) -> Result<Parsed, clap::Error> {
    let alone = definitions().try_get_matches_from(words);
    let given = match &alone {
        Ok(matches) => Some(matches.clone()),
        // The file may have what is missing.
        Err(err) if is_incomplete(err) => definitions().ignore_errors(true).try_get_matches_from(words).ok(),
        Err(_) => None,
    };
    let found = given.as_ref().and_then(|given| File::find(definitions, given).transpose()).transpose()?;
    let (Some(file), Some(given)) = (found, given) else {
        return alone.map(|matches| Parsed { matches, settings: Vec::new(), file: None, warnings: Vec::new() });
    };
    let at = |Fault { line, why }| error(format!("`{}`, line {line}: {why}", file.path.display()));
    let mut words = words.to_vec();
    let mut settings = Vec::new();
    let mut warnings = Vec::new();
    for entry in entries::read(&file.bytes).map_err(at)? {
        let at = |why| at(Fault { line: entry.line, why });
        let arg = file.arg_of(&entry.key).map_err(at)?;
        let own = file.settings_of(arg, &entry).map_err(at)?;
        if let Some((source, text)) = file.overriding(arg, &given) {
            let own: Vec<_> = own.iter().map(|it| it.value.as_deref().unwrap_or(OsStr::new("true"))).collect();
            if own.join(OsStr::new(",")) != text {
                let path = file.path.display();
                let Entry { key, line, .. } = &entry;
                warnings.push(format!("`{path}`, line {line}: `{key}` is ignored, because {source} overrides it"));
            }
            continue;
        }
        words.extend(own.iter().map(Setting::flag));
        settings.extend(own);
        if let Some(err) = definitions().try_get_matches_from(&words).err().filter(|err| !is_incomplete(err)) {
            return Err(at(summary(&err)));
        }
    }
    // Only a starter of 0.4 leaves the file to its agent.
    if Role::of_process() == Role::Child && !settings.is_empty() {
        let path = file.path.display();
        warnings
            .push(format!("the installed binary does not read `{path}`: a return to its version drops these options"));
    }
    let matches = definitions().try_get_matches_from(&words);
    let hint = |err| error(format!("{}\nhint: add it to `{}` or to the command", summary(&err), file.path.display()));
    let matches = matches.map_err(hint)?;
    Ok(Parsed { matches, file: (!settings.is_empty()).then_some(file.path), settings, warnings })
}

fn is_incomplete(err: &clap::Error) -> bool {
    err.kind() == ErrorKind::MissingRequiredArgument
}

fn error(text: String) -> clap::Error {
    clap::Error::raw(ErrorKind::InvalidValue, crate::escape::text(&(text + "\n")))
}

/// Returns the first paragraph of an error as one line, without the usage.
fn summary(err: &clap::Error) -> String {
    let text = err.to_string();
    let lines = text.trim_start_matches("error: ").lines().take_while(|line| !line.is_empty());
    lines.map(str::trim).collect::<Vec<_>>().join(" ")
}

struct File {
    path: PathBuf,
    /// Whether it was named, and not found in the data directory.
    is_named: bool,
    bytes: Vec<u8>,
    root: Command,
    verb: Command,
}

impl File {
    fn find(definitions: Definitions<'_>, given: &ArgMatches) -> Result<Option<Self>, clap::Error> {
        let Some((name, own)) = given.subcommand().filter(|(name, _)| VERBS.contains(name)) else { return Ok(None) };
        let named = own.get_one::<PathBuf>("config").cloned();
        let is_named = named.is_some();
        let Some(path) = named.or_else(|| Some(paths::data_dir_of(name, own)?.join(paths::CONFIG))) else {
            return Ok(None);
        };
        let bytes = match read(&path) {
            // The command itself reports a data directory that it cannot use.
            Err(_) if !is_named && path.symlink_metadata().is_err() => return Ok(None),
            bytes => bytes.map_err(|err| error(format!("reading `{}`: {err}", path.display())))?,
        };
        let mut root = definitions();
        root.build();
        Ok(root.find_subcommand(name).cloned().map(|verb| Self { path, is_named, bytes, root, verb }))
    }

    fn arg_of(&self, key: &str) -> Result<&Arg, String> {
        if key == "data-dir" && !self.is_named {
            return Err("`data-dir` can be set only in a file that --config names".to_owned());
        }
        if let Some((_, arg)) = keys(&self.verb).find(|(own, _)| *own == key) {
            return Ok(arg);
        }
        match K3S_KEYS.iter().find(|(theirs, _)| *theirs == key) {
            Some((_, "")) => return Err(format!("`{key}` is a key of k3s for which Dhow has none: remove it")),
            Some((_, ours)) if keys(&self.verb).any(|(own, _)| own == *ours) => {
                return Err(format!(
                    "`{key}` is not a key of `dhow {}`; for that key of k3s, use `{ours}`",
                    self.verb.get_name()
                ));
            }
            _ => {}
        }
        let has_key = |verb: &&Command| VERBS.contains(&verb.get_name()) && keys(verb).any(|(own, _)| own == key);
        if let Some(other) = self.root.get_subcommands().find(has_key) {
            return Err(format!(
                "`{key}` is an option of `dhow {}`, not of `dhow {}`",
                other.get_name(),
                self.verb.get_name()
            ));
        }
        let likeness = |own: &str| strsim::jaro_winkler(key.to_lowercase().trim_start_matches('-'), own);
        let nearest =
            keys(&self.verb).map(|(own, _)| own).max_by(|one, other| likeness(one).total_cmp(&likeness(other)));
        Err(format!("unknown key `{key}`; the nearest is `{}`", nearest.unwrap_or_default()))
    }

    fn settings_of(&self, arg: &Arg, Entry { key, value, .. }: &Entry) -> Result<Vec<Setting>, String> {
        let setting = |value| Setting { arg: arg.clone(), value };
        let texts = match value {
            Value::Texts(texts) => texts,
            Value::Nested => {
                return Err(format!(
                    "`{key}` takes text as on the command line, such as KEY=VALUE; put quotes around text that has `{{` \
                     or `: `"
                ));
            }
        };
        match (arg.get_action(), &texts[..]) {
            (ArgAction::SetTrue, [text]) => match text.to_lowercase().as_str() {
                "true" | "yes" | "on" => Ok(vec![setting(None)]),
                "false" | "no" | "off" => Ok(Vec::new()),
                _ => Err(format!("`{key}` must be `true` or `false`, not `{text}`")),
            },
            (ArgAction::Append, _) | (_, [_]) => {
                texts.iter().map(|text| Ok(setting(Some(self.resolve(arg, text)?)))).collect()
            }
            (_, []) => Err(format!("`{key}` has no value")),
            _ => Err(format!("`{key}` takes one value as on the command line, not a list")),
        }
    }

    /// Makes a path relative to the file, because a service has no useful working directory.
    fn resolve(&self, arg: &Arg, text: &str) -> Result<OsString, String> {
        if arg.get_value_hint() != ValueHint::AnyPath || matches!(text, "" | "-") || text.contains("://") {
            return Ok(text.into());
        }
        if text.starts_with("~/") {
            return Err(format!("only a shell expands `~`: write the full path of `{text}`"));
        }
        Ok(self.path.with_file_name("").join(text).into())
    }

    /// Returns the name and the values of a flag or variable that sets this option, or one that excludes it.
    fn overriding(&self, arg: &Arg, given: &ArgMatches) -> Option<(String, OsString)> {
        let excludes = |one: &Arg, other: &Arg| self.verb.get_arg_conflicts_with(one).contains(&other);
        let find = |rival: &Arg, level: &ArgMatches| {
            let id = rival.get_id().as_str();
            let text = level.try_get_raw(id).ok()??.collect::<Vec<_>>().join(OsStr::new(","));
            match level.value_source(id)? {
                ValueSource::CommandLine => Some((format!("--{}", rival.get_long()?), text)),
                ValueSource::EnvVariable if !text.is_empty() => Some((rival.get_env()?.display().to_string(), text)),
                _ => None,
            }
        };
        let mut rivals = self.verb.get_arguments().filter(|it| *it == arg || excludes(it, arg) || excludes(arg, it));
        // `--kubeconfig` may also precede the subcommand.
        rivals.find_map(|rival| find(rival, given.subcommand()?.1).or_else(|| find(rival, given)))
    }
}

/// Returns the options that the file may set, with their keys. The global ones belong to the client commands.
fn keys(verb: &Command) -> impl Iterator<Item = (&str, &Arg)> {
    let own = verb.get_arguments().filter(|arg| !arg.is_global_set());
    own.filter_map(|arg| Some((arg.get_long().filter(|key| !matches!(*key, "help" | "config"))?, arg)))
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if std::fs::File::open(path)?.take(BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > BYTES_MAX {
        return Err(io::Error::other(format!("it is larger than {} KiB", BYTES_MAX >> 10)));
    }
    Ok(bytes)
}
