//! `dhow image`: lists the images of the cluster's registry, and removes them.

use crate::kube::{Global, Session};
use crate::listing::Format;
use crate::output;
use anyhow::{Context as _, bail};
use clap::Subcommand;
use dhow_cli_core::members::bytes;
use dhow_cli_core::words::Scope;
use dhow_client::{ClientError, Method, refusal};
use dhow_image::Reference;
use http::StatusCode;

/// What to do with images; without a verb they are listed.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Option<Action>,
    #[command(flatten)]
    format: Format,
}

#[derive(Subcommand)]
enum Action {
    /// List the images with their digests and sizes
    List(Format),
    /// Remove images, and warn about the workloads that use them; running Pods are not affected
    Remove {
        /// NAME:TAG, as listed by `dhow image list`
        #[arg(required_unless_present = "unused", value_name = "IMAGE")]
        images: Vec<Reference>,
        /// Remove all images that are older than an hour and that no workload or revision uses; with `-n`, only those
        /// named NAMESPACE/…
        #[arg(long, conflicts_with = "images")]
        unused: bool,
    },
}

pub(crate) async fn run(args: Args, global: &Global) -> anyhow::Result<()> {
    let session = global.session()?;
    match args.action.unwrap_or(Action::List(args.format)) {
        Action::List(format) => {
            let answer = list(&session).await?;
            let images = answer["images"].as_array().map(Vec::as_slice).unwrap_or_default();
            if format.print_items(images) || args.format.print_items(images) {
                return Ok(());
            }
            if images.is_empty() {
                output::note("No images: add one with `dhow push FILE NAME:TAG`");
                return Ok(());
            }
            let mut rows = vec![["IMAGE", "SIZE", "DIGEST"].map(str::to_owned).to_vec()];
            for image in images {
                let text = |field: &str| image[field].as_str().unwrap_or_default();
                let size = bytes(image["bytes"].as_u64().unwrap_or_default());
                rows.push(vec![format!("{}:{}", text("name"), text("tag")), size, text("digest").to_owned()]);
            }
            output::table(&rows);
        }
        Action::Remove { unused: true, .. } => remove_unused(&session).await?,
        Action::Remove { images, .. } => {
            for image in images {
                if image.registry.as_ref().is_some_and(|host| !session.client.has_server(host)) {
                    bail!("`{image}` belongs to another registry: remove it there");
                }
                let path = format!("/v2/{}/manifests/{}", image.repository, image.wanted());
                let answer = session.client.request(Method::DELETE, &path, "*/*", None).await;
                removed(&image, answer).with_context(|| format!("removing `{image}`"))?;
                output::line(format!("image \"{image}\" removed"));
            }
        }
    }
    Ok(())
}

/// Lists all images, or else those of the user's namespace.
pub(crate) async fn list(session: &Session) -> Result<serde_json::Value, ClientError> {
    match session.client.get("/dhow/v1/images").await {
        Err(err) if err.is(403) => {
            session.client.get(&format!("/dhow/v1/images/{}", session.namespace)).await.map_err(|_| err)
        }
        answer => answer,
    }
}

/// Removes the unused images of the namespace on the command line, or else all that the user may remove.
async fn remove_unused(session: &Session) -> anyhow::Result<()> {
    let own = format!("/dhow/v1/images/{}?unused=true", session.namespace);
    let answer = match session.scope {
        Scope::Given(_) => session.client.delete(&own, None).await,
        Scope::Default(_) => match session.client.delete("/dhow/v1/images?unused=true", None).await {
            Err(err) if err.is(403) => session.client.delete(&own, None).await,
            answer => answer,
        },
    };
    let answer = match answer {
        Err(err) if err.is(404) || err.is(405) => {
            bail!("this control node cannot find unused images\nhint: upgrade it, or remove the images by name")
        }
        answer => answer.context("removing unused images")?,
    };
    let removed = answer["removed"].as_array().map(Vec::as_slice).unwrap_or_default();
    for image in removed.iter().filter_map(serde_json::Value::as_str) {
        output::line(format!("image \"{image}\" removed"));
    }
    match answer["recent"].as_u64().unwrap_or_default() {
        0 if removed.is_empty() => output::note("No unused images that you may remove"),
        0 => {}
        recent => output::note(format!("Unused images that stay because they were pushed in the last hour: {recent}")),
    }
    Ok(())
}

fn removed(image: &Reference, answer: Result<dhow_client::Response, ClientError>) -> anyhow::Result<()> {
    let answer = answer?;
    match answer.status {
        StatusCode::NOT_FOUND => bail!("image `{image}` not found\nhint: list the images with `dhow image list`"),
        status if status.is_success() => Ok(()),
        status => Err(refusal(status.as_u16(), &answer.body).into()),
    }
}
