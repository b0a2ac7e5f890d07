//! Loads the result of a build, checks that it can run, and pushes it.

use crate::kube::Session;
use crate::verbs::{push, site};
use anyhow::{Context as _, bail};
use dhow_image::{Reference, SpinApp, Upload};
use dhow_runtime_contract::EntryPoint;
use std::path::{Path, PathBuf};

/// A program, a Spin application or a static site that is ready to be pushed.
pub(crate) struct Image {
    pub(crate) path: PathBuf,
    /// `None` for a library, which only another container of its Pod can call.
    pub(crate) entry: Option<EntryPoint>,
    /// Explanations of the imports that no node provides.
    pub(crate) missing: Vec<String>,
    content: Content,
}

enum Content {
    Plain(Upload),
    Spin(SpinApp),
}

impl Image {
    pub(crate) async fn load(path: &Path) -> anyhow::Result<Self> {
        let content = match SpinApp::manifest_at(path) {
            Some(manifest) => Content::Spin(push::pack_spin_app(&manifest).await?),
            None => Content::Plain(match path.is_dir() {
                true if site::is_site(path) => site::pack(path)?,
                true => dhow_image::pack(path)?,
                false => push::read(path)?.into(),
            }),
        };
        let programs: Vec<&[u8]> = match &content {
            Content::Plain(upload) => vec![&upload.program],
            Content::Spin(app) => app.programs.iter().map(|(_, program)| &program[..]).collect(),
        };
        let (mut entry, mut missing) = (None, Vec::new());
        for program in programs {
            let description = dhow_engine::describe(program).with_context(|| format!("`{}`", path.display()))?;
            entry = entry.filter(|entry| *entry == EntryPoint::Http).or(description.entry);
            missing.extend(dhow_engine::explain_imports(&description.missing));
        }
        Ok(Self { path: path.to_owned(), entry, missing, content })
    }

    /// Fails if no Pod can run the image as its only container.
    pub(crate) fn check_runnable(&self) -> anyhow::Result<()> {
        let path = self.path.display();
        if self.entry.is_none() {
            bail!("`{path}` cannot run: it was built as a library\nhint: `dhow inspect {path}` shows what it exports");
        }
        if !self.missing.is_empty() {
            bail!("`{path}` cannot run: no node provides {}", self.missing.join("; "));
        }
        Ok(())
    }

    /// Pushes the image under a tag that depends on its content, and returns `REPOSITORY:TAG@DIGEST`.
    pub(crate) async fn push(self, session: &Session, repository: &str) -> anyhow::Result<String> {
        let digest = match &self.content {
            Content::Plain(upload) => upload.digest(),
            Content::Spin(app) => app.digest.clone(),
        };
        let name = format!("{repository}:{}", &digest.trim_start_matches("sha256:")[..12]);
        let reference: Reference = name.parse()?;
        let pushed = match self.content {
            Content::Plain(upload) => dhow_image::push(&session.client, upload, &reference).await,
            Content::Spin(app) => dhow_image::push_spin_app(&session.client, app, &reference).await,
        };
        Ok(format!("{name}@{}", pushed.with_context(|| format!("pushing `{name}`"))?))
    }
}
