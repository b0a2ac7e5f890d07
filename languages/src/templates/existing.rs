//! The manifests that `dhow init` writes for an existing application.

use super::File;
use crate::Language;

/// The parts of the Pod that the Deployment and the Job share.
const POD: &str = include_str!("../../common/init/pod.yaml");

/// Each file with its condition. A line that starts with a condition, such as `?volume `, is kept only if that holds.
const FILES: [(&str, &str, &str); 5] = [
    ("", "k8s/deployment.yaml", include_str!("../../common/init/k8s/deployment.yaml")),
    ("server", "k8s/service.yaml", include_str!("../../common/templates/service/k8s/service.yaml")),
    ("volume", "k8s/claim.yaml", include_str!("../../common/templates/sqlite/k8s/claim.yaml")),
    ("migration", "k8s/migrate.yaml", include_str!("../../common/init/k8s/migrate.yaml")),
    ("only-postgres", "k8s.dev/secret.yaml", include_str!("../../common/templates/postgres/k8s.dev/secret.yaml")),
];

/// The needs of an application.
pub struct Needs<'a> {
    pub name: &'a str,
    pub language: &'a Language,
    /// `None` if it is not a server.
    pub port: Option<u16>,
    pub has_sqlite: bool,
    /// The absolute paths of the folders for its files and databases.
    pub folders: Vec<&'a str>,
    /// It reads `DATABASE_URL`, and has a driver for PostgreSQL.
    pub has_postgres: bool,
    /// A command whose words are separated by spaces.
    pub migration: Option<&'a str>,
}

impl Needs<'_> {
    pub fn manifests(&self) -> Vec<File> {
        let template = self.language.templates.first().expect("each language has a template");
        let holds = |condition: &str| match condition {
            "server" => self.port.is_some(),
            "handler" => self.language.applications.as_ref().is_some_and(|it| it.is_handler),
            "volume" => !self.folders.is_empty(),
            "migration" => self.migration.is_some(),
            "postgres" => self.has_postgres,
            "only-postgres" => self.has_postgres && !self.has_sqlite,
            "optional-postgres" => self.has_postgres && self.has_sqlite,
            _ => true,
        };
        let command = serde_json::json!(self.migration.unwrap_or_default().split(' ').collect::<Vec<_>>());
        let mount = |path| format!("            - {{name: claim, mountPath: {path}, subPath: files{path}}}\n");
        let folders: String = self.folders.iter().map(mount).collect();
        let render = |text: &str| {
            let text = text.replace("{{pod}}\n", POD);
            let lines = text.split_inclusive('\n').filter_map(|line| {
                let (condition, line) = line.strip_prefix('?').and_then(|it| it.split_once(' ')).unwrap_or(("", line));
                holds(condition).then_some(line)
            });
            template
                .render(&lines.collect::<String>(), self.name)
                .replace("{{port}}", &self.port.unwrap_or_default().to_string())
                .replace("{{folders}}\n", &folders)
                .replace("{{command}}", &command.to_string().replace("\",\"", "\", \""))
        };
        let needed = FILES.into_iter().filter(|(condition, ..)| holds(condition));
        needed.map(|(_, path, text)| File { path, text: render(text) }).collect()
    }
}
