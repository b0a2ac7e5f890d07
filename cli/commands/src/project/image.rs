//! Loads the result of a build, checks that it can run, and pushes it.

use super::program::{check, pack_spin_app, read, runnable};
use super::site;
use crate::kube::Session;
use anyhow::Context as _;
use dhow_client::resource_path;
use dhow_image::{Reference, SpinApp, Upload};
use dhow_runtime_contract::EntryPoint;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// A program, a Spin application or a static site that is ready to be pushed.
pub(crate) struct Image {
    pub(crate) path: PathBuf,
    /// `None` for a library, which only another container of its Pod can call.
    pub(crate) entry: Option<EntryPoint>,
    /// The reason for which no Pod can run it as its only container.
    pub(crate) problem: Option<anyhow::Error>,
    /// The component's files that were packed or withheld, where ignored ones can be among them.
    pub(super) selected: Vec<PathBuf>,
    content: Content,
}

enum Content {
    Plain(Upload),
    Spin(SpinApp),
}

impl Image {
    pub(crate) async fn load(path: &Path) -> anyhow::Result<Self> {
        Self::load_without(path, &BTreeSet::new()).await
    }

    /// Leaves files out of a Spin application.
    pub(super) async fn load_without(path: &Path, withheld: &BTreeSet<PathBuf>) -> anyhow::Result<Self> {
        let content = match SpinApp::manifest_at(path) {
            Some(manifest) => Content::Spin(pack_spin_app(&manifest, withheld).await?),
            None => Content::Plain(match path.is_dir() {
                true if site::is_site(path) => site::pack(path)?,
                true => dhow_image::pack(path)?,
                false => read(path)?.into(),
            }),
        };
        let programs: Vec<(String, &[u8])> = match &content {
            Content::Plain(upload) => vec![(path.display().to_string(), &upload.program)],
            Content::Spin(app) => app.programs.iter().map(|(id, program)| (id.clone(), &program[..])).collect(),
        };
        let serves_http = matches!(&content, Content::Spin(app) if app.serves_http);
        let mut entry = serves_http.then_some(EntryPoint::Http);
        let mut problem = None;
        for (name, program) in programs {
            let description = dhow_engine::describe(program).with_context(|| format!("`{name}`"))?;
            check(&format!("`{name}`"), program)?;
            entry = entry.filter(|entry| *entry == EntryPoint::Http).or(description.entry);
            problem = problem.or(runnable(&name, program).err());
        }
        let selected = if let Content::Spin(app) = &content { app.selected.clone() } else { Vec::new() };
        Ok(Self { path: path.to_owned(), entry, problem, selected, content })
    }

    /// Pushes the image under a tag that depends on its content, and returns `REPOSITORY:TAG@DIGEST`.
    pub(crate) async fn push(self, session: &Session, repository: &str) -> anyhow::Result<String> {
        let digest = match &self.content {
            Content::Plain(upload) => upload.digest(),
            Content::Spin(app) => app.digest.clone(),
        };
        let name = format!("{repository}:{}", &digest.trim_start_matches("sha256:")[..12]);
        let reference: Reference = name.parse()?;
        // This error has a hint, and comes before megabytes are sent.
        session.client.get("/version").await?;
        let pushed = match self.content {
            Content::Plain(upload) => dhow_image::push(&session.client, upload, &reference).await,
            Content::Spin(app) => dhow_image::push_spin_app(&session.client, app, &reference).await,
        };
        Ok(format!("{name}@{}", pushed.with_context(|| format!("pushing `{name}`"))?))
    }
}

/// Returns the repository for a program that runs in `namespace`. A strictly isolated namespace owns the repositories
/// under its name, and every other namespace can use those outside it.
pub(crate) async fn repository(session: &Session, namespace: &str, name: &str) -> anyhow::Result<String> {
    let is_private = match session.client.get(&resource_path("", "v1", "namespaces", None, Some(namespace))).await {
        Ok(found) => found["metadata"]["labels"]["dhow.dev/isolation"] == "strict",
        // The isolation is unknown, and the private name is safe either way.
        Err(err) if err.is(403) || err.is(404) => true,
        Err(err) => return Err(err.into()),
    };
    Ok(if is_private { format!("{namespace}/{name}") } else { name.to_owned() })
}

/// Returns the namespace of a project's Pods, or `None` if several namespaces have to share its images.
pub(crate) fn only_namespace(session: &Session, manifests: &[serde_json::Value]) -> Option<String> {
    let fields = ["containers", "template", "jobTemplate"];
    let workloads = manifests.iter().filter(|object| fields.iter().any(|field| !object["spec"][*field].is_null()));
    let mut all = workloads.map(|object| object["metadata"]["namespace"].as_str().unwrap_or(&session.namespace));
    let first = all.next().unwrap_or(&session.namespace);
    all.all(|other| other == first).then(|| first.to_owned())
}
