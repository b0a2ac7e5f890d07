//! `dhow push`: stores a program in the cluster's registry.

use crate::kube::{Global, Session};
use crate::output;
use crate::project::program::{check, pack_spin_app, read};
use crate::project::site;
use anyhow::Context as _;
use dhow_engine::Description;
use dhow_image::{PushError, Reference, SpinApp, Upload};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Which file, under which name.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// A Wasm component or module, a directory that contains one and the files it reads, a Spin application (its
    /// directory or its `spin.toml`), or the directory of a static site
    file: PathBuf,
    /// The image's name and tag, such as `hello:1.0`
    name: String,
}

pub(crate) async fn run(args: Args, global: &Global) -> anyhow::Result<()> {
    if let Some(manifest) = SpinApp::manifest_at(&args.file) {
        let app = pack_spin_app(&manifest, &BTreeSet::new()).await?;
        for (id, program) in &app.programs {
            let description = dhow_engine::describe(program).with_context(|| format!("component `{id}`"))?;
            if let Some(warning) = warning(&description) {
                output::note(format!("warning: component `{id}`: {warning}"));
            }
        }
        return push_spin_app(&global.session()?, app, &args.name).await;
    }
    let upload = match args.file.is_dir() {
        true if site::is_site(&args.file) => site::pack(&args.file)?,
        true => dhow_image::pack(&args.file)?,
        false => read(&args.file)?.into(),
    };
    let description = dhow_engine::describe(&upload.program);
    push(&global.session()?, &args.file, upload, &args.name).await?;
    if let Some(warning) = description.ok().and_then(|description| warning(&description)) {
        output::note(format!("warning: {warning}; see `dhow inspect {}`", args.name));
    }
    Ok(())
}

/// Why pods cannot run a program, though its file is sound.
fn warning(description: &Description) -> Option<String> {
    if description.entry.is_none() {
        return Some(format!("no pod can run it on its own: {}", description.why_no_entry()));
    }
    let missing = dhow_engine::explain_imports(&description.missing);
    (!missing.is_empty()).then(|| format!("no pod can run it on its own: no node provides {}", missing.join("; ")))
}

/// Pushes the contents of a file or directory, and prints the resulting image.
pub(crate) async fn push(session: &Session, file: &Path, upload: Upload, name: &str) -> anyhow::Result<()> {
    let reference: Reference = name.parse().with_context(|| format!("parsing the image name `{name}`"))?;
    // What cannot run is said to whoever built it, not to whoever finds its pods waiting.
    check(&format!("`{}`", file.display()), &upload.program)?;
    // A cluster that does not answer is told of with advice, before megabytes are sent.
    session.client.get("/version").await?;
    let digest =
        dhow_image::push(&session.client, upload, &reference).await.map_err(|err| with_hint(err, session, name))?;
    output::line(format!("pushed {name} {digest}"));
    Ok(())
}

/// Pushes a Spin application and prints its digest.
async fn push_spin_app(session: &Session, app: SpinApp, name: &str) -> anyhow::Result<()> {
    let reference: Reference = name.parse().with_context(|| format!("parsing the image name `{name}`"))?;
    session.client.get("/version").await?;
    let digest = dhow_image::push_spin_app(&session.client, app, &reference)
        .await
        .map_err(|err| with_hint(err, session, name))?;
    output::line(format!("pushed {name} {digest}"));
    Ok(())
}

/// Suggests the name under which a user of one namespace may push.
fn with_hint(err: PushError, Session { namespace, .. }: &Session, name: &str) -> anyhow::Error {
    match err {
        PushError::Refused { status: 403, .. } if !name.contains('/') => {
            anyhow::anyhow!("{err}\nhint: if you can deploy to the namespace `{namespace}`, push `{namespace}/{name}`")
        }
        _ => err.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_that_no_pod_can_run_is_known() {
        for (text, says) in [
            ("(module (func (export \"add\")))", Some("built as a library")),
            ("(module (import \"env\" \"magic\" (func)) (func (export \"_start\")))", Some("env.magic")),
            ("(module (memory 1) (func (export \"_start\")))", None),
        ] {
            let found = warning(&dhow_engine::describe(&wat::parse_str(text).unwrap()).unwrap());
            assert_eq!(found.is_some(), says.is_some(), "{found:?}");
            assert!(found.unwrap_or_default().contains(says.unwrap_or_default()));
        }
    }
}
