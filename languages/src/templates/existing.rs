//! The manifests that `dhow init` writes for an existing application.

use super::File;
use crate::Language;
use std::collections::BTreeMap;
use std::fmt;

/// The parts of the Pod that the Deployment and the Job share.
const POD: &str = include_str!("../../common/init/pod.yaml");

/// Each file with its condition. A line that starts with a condition, such as `?volume `, is kept only if that holds.
const FILES: [(&str, &str, &str); 6] = [
    ("", "k8s/deployment.yaml", include_str!("../../common/init/k8s/deployment.yaml")),
    ("ports", "k8s/service.yaml", include_str!("../../common/init/k8s/service.yaml")),
    ("volume", "k8s/claim.yaml", include_str!("../../common/templates/sqlite/k8s/claim.yaml")),
    ("migration", "k8s/migrate.yaml", include_str!("../../common/init/k8s/migrate.yaml")),
    ("variables", "k8s/variables.yaml", include_str!("../../common/init/k8s/variables.yaml")),
    ("only-postgres", "k8s.dev/secret.yaml", include_str!("../../common/templates/postgres/k8s.dev/secret.yaml")),
];

/// The needs of an application.
pub struct Needs<'a> {
    pub name: &'a str,
    pub language: &'a Language,
    /// The first one is the main port, unless it is for UDP.
    pub ports: Vec<Port>,
    pub arguments: Vec<String>,
    /// `None` for the language's default.
    pub directory: Option<&'a str>,
    /// The defaults of its variables.
    pub variables: BTreeMap<String, String>,
    pub has_sqlite: bool,
    pub mounts: Vec<Mount>,
    /// It reads `DATABASE_URL`, and has a driver for PostgreSQL.
    pub has_postgres: bool,
    pub migration: Option<Job>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Port {
    pub number: u16,
    pub is_udp: bool,
}

/// A folder of the claim in the container. Both paths are absolute.
pub struct Mount {
    pub path: String,
    pub folder: String,
}

/// A command, and the variables that only it gets.
pub struct Job {
    pub command: Vec<String>,
    pub variables: BTreeMap<String, String>,
}

impl Needs<'_> {
    pub fn manifests(&self) -> Vec<File> {
        let needed = FILES.into_iter().filter(|(condition, ..)| self.holds(condition));
        needed.map(|(condition, path, text)| File { path, text: self.render(text, condition) }).collect()
    }

    fn main_port(&self) -> Option<Port> {
        self.ports.first().copied().filter(|port| !port.is_udp)
    }

    fn holds(&self, condition: &str) -> bool {
        match condition {
            "server" => self.main_port().is_some(),
            "ports" => !self.ports.is_empty(),
            "handler" => self.language.applications.as_ref().is_some_and(|it| it.is_handler),
            "volume" => !self.mounts.is_empty(),
            "variables" => !self.variables.is_empty(),
            "migration" => self.migration.is_some(),
            "postgres" => self.has_postgres,
            "only-postgres" => self.has_postgres && !self.has_sqlite,
            "optional-postgres" => self.has_postgres && self.has_sqlite,
            _ => true,
        }
    }

    /// The project's values come last, so that none of them is taken for a placeholder.
    fn render(&self, text: &str, purpose: &str) -> String {
        let template = self.language.templates.first().expect("each language has a template");
        let text = text.replace("{{pod}}\n", POD);
        let lines = text.split_inclusive('\n').filter_map(|line| {
            let (condition, line) = line.strip_prefix('?').and_then(|it| it.split_once(' ')).unwrap_or(("", line));
            self.holds(condition).then_some(line)
        });
        let port = self.main_port().map_or(0, |port| port.number);
        let text = template.render(&lines.collect::<String>(), self.name).replace("{{port}}", &port.to_string());
        let filled = text.lines().flat_map(|line| {
            let content = line.trim_start();
            let indent = &line[..line.len() - content.len()];
            self.lines(content, purpose).into_iter().map(move |line| format!("{indent}{line}\n"))
        });
        filled.collect()
    }

    /// The lines that replace one of a template.
    fn lines(&self, line: &str, purpose: &str) -> Vec<String> {
        let job = self.migration.iter().filter(|_| purpose == "migration");
        let others = self.ports.iter().filter(|port| Some(**port) != self.main_port());
        match line {
            "workingDir: /" if self.directory.is_some() => Vec::new(),
            "{{directory}}" => self.directory.iter().map(|path| format!("workingDir: {}", scalar(path))).collect(),
            "{{arguments}}" if self.arguments.is_empty() => Vec::new(),
            "{{arguments}}" => vec![format!("args: {}", list(&self.arguments))],
            "{{command}}" => job.map(|job| format!("command: {}", list(&job.command))).collect(),
            "{{job-variables}}" => {
                let variables = job.flat_map(|job| &job.variables);
                variables
                    .map(|(name, value)| format!("- {{name: {}, value: {}}}", quoted(name), quoted(value)))
                    .collect()
            }
            "{{variables}}" => {
                self.variables.iter().map(|(name, it)| format!("{}: {}", scalar(name), quoted(it))).collect()
            }
            "{{container-ports}}" => others.map(|port| port.entry("containerPort")).collect(),
            // Clients of a program with several ports know them by their numbers.
            "{{service-ports}}" => {
                let is_own = |port: &&Port| port.is_udp || (port.number != 80 && self.ports.len() > 1);
                self.ports.iter().filter(is_own).map(|port| port.entry("port")).collect()
            }
            "{{mounts}}" => {
                let mount = |Mount { path, folder }: &Mount| {
                    format!(
                        "- {{name: claim, mountPath: {}, subPath: {}}}",
                        scalar(path),
                        scalar(&format!("files{folder}"))
                    )
                };
                self.mounts.iter().map(mount).collect()
            }
            _ => vec![line.to_owned()],
        }
    }
}

impl Port {
    /// An item of `ports`, with the number in the given field.
    fn entry(self, field: &str) -> String {
        match self.is_udp {
            true => format!("- {{name: udp-{0}, {field}: {0}, protocol: UDP}}", self.number),
            false => format!("- {{name: tcp-{0}, {field}: {0}}}", self.number),
        }
    }
}

impl fmt::Display for Port {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}{}", self.number, if self.is_udp { "/udp" } else { "" })
    }
}

/// Spells a string so that YAML and TOML both read it unchanged.
pub fn quoted(text: &str) -> String {
    let escape = |char: char| match char {
        '"' | '\\' => format!("\\{char}"),
        '\n' => "\\n".to_owned(),
        _ if matches!(char, ' '..='~') || char.is_alphanumeric() => char.to_string(),
        _ => format!("\\U{:08X}", u32::from(char)),
    };
    format!("\"{}\"", text.chars().map(escape).collect::<String>())
}

/// Likewise, a list of strings.
pub fn list(items: &[String]) -> String {
    format!("[{}]", items.iter().map(|item| quoted(item)).collect::<Vec<_>>().join(", "))
}

/// Leaves a path or a variable's name without quotes, unless YAML could take it for something else.
fn scalar(text: &str) -> String {
    let is_word =
        ["y", "n", "yes", "no", "on", "off", "true", "false", "null"].iter().any(|it| text.eq_ignore_ascii_case(it));
    let is_plain = text.starts_with(|it: char| it.is_ascii_alphabetic() || it == '/')
        && text.chars().all(|it| it.is_ascii_alphanumeric() || "_./-".contains(it));
    if is_plain && !is_word { text.to_owned() } else { quoted(text) }
}
