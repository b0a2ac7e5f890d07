//! `dhow fleet update`: creates or changes an AgentUpdate. Settings without a flag stay as they are.

use super::DEFAULT_UPDATE;
use crate::kube::{checked_name, escape};
use crate::output;
use anyhow::{Context as _, bail};
use dhow_api::selector::LabelSelector;
use dhow_api::{Tree, meta};
use dhow_client::{Client, Method, PatchType};
use dhow_fleet::Version;
use dhow_fleet::waves::{KIND, PATH, PAUSED, agents};
use dhow_image::release;
use http::StatusCode;
use serde_json::json;

#[derive(clap::Args)]
pub(super) struct Args {
    /// The version of a release that `dhow fleet push` has pushed
    #[arg(value_name = "VERSION")]
    release: Version,
    /// The AgentUpdate to create or change; it keeps the settings that you omit
    #[arg(long, default_value = DEFAULT_UPDATE)]
    name: String,
    /// Update only the nodes with these labels, as KEY=VALUE,...; dhow.dev/firmware=NAME updates that firmware
    /// [default: all nodes without firmware]
    #[arg(short = 'l', long, value_name = "LABELS", value_parser = node_selector)]
    selector: Option<Tree>,
    /// The Sites of the first wave [default: one Site]
    #[arg(long, value_name = "SITES", value_delimiter = ',', help_heading = "Waves")]
    first_sites: Option<Vec<String>>,
    /// The number of Sites in each later wave [default: 10]
    #[arg(long, value_name = "N", help_heading = "Waves")]
    batch_size: Option<u32>,
    /// The time to watch for failures after each wave [default: 10m]
    #[arg(long, value_name = "DURATION", help_heading = "Waves")]
    pause: Option<String>,
    /// Wait for `dhow fleet approve` after the first wave
    #[arg(long, value_name = "BOOL", help_heading = "Waves")]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    approval: Option<bool>,
    /// The number of failed nodes to tolerate after the first wave [default: 0]
    #[arg(long, value_name = "N", help_heading = "Waves")]
    max_failures: Option<u32>,
}

pub(super) async fn run(args: &Args, client: &Client) -> anyhow::Result<()> {
    let name = checked_name("rollout", args.name.clone())?;
    let path = format!("{PATH}/{}", escape(&name));
    let existing = match client.get(&path).await {
        Err(error) if error.is(404) => None,
        read => Some(read?),
    };
    let mut spec = existing.as_ref().map_or(json!({}), |update| update["spec"].clone());
    let release_of = |spec: &Tree| (agents::firmware(&json!({"spec": spec})), spec["version"].clone());
    let before = release_of(&spec);
    args.apply_to(&mut spec);
    let (firmware, _) = release_of(&spec);
    if release_of(&spec) != before {
        check_pushed(client, firmware.as_deref(), &args.release, &name).await?;
    }
    let stored = if let Some(update) = existing {
        // The generation detects another user's change, and ignores the controller's writes of the status.
        let patch = json!([
            {"op": "test", "path": "/metadata/generation", "value": meta::generation(&update)},
            {"op": "replace", "path": "/spec", "value": spec},
        ]);
        client.patch(&path, PatchType::Json, &patch).await
    } else {
        let update = json!({"apiVersion": "dhow.dev/v1alpha1", "kind": KIND, "metadata": {"name": name}, "spec": spec});
        client.create(PATH, &update).await
    };
    let stored = stored.with_context(|| format!("agents/{name} was not changed"))?;
    output::line(format!("agents/{name} set to {}", args.release));
    let minor = |version: &str| version.split('.').take(2).map(|part| part.parse::<u32>().ok()).collect::<Vec<_>>();
    let server = client.get("/version").await.unwrap_or_default();
    if let Some((_, own)) = meta::text(&server, "gitVersion").split_once("+dhow.")
        && firmware.is_none()
        && minor(args.release.as_str()) > minor(own)
    {
        output::note(format!(
            "warning: the control nodes run {own}, and do not support newer agents; upgrade them first"
        ));
    }
    if meta::annotation(&stored, PAUSED) == Some("true") {
        output::note(format!("warning: it is paused; continue with `dhow fleet resume agents/{name}`"));
    }
    Ok(())
}

impl Args {
    fn apply_to(&self, spec: &mut Tree) {
        for (field, value) in [
            ("version", json!(self.release)),
            ("nodeSelector", json!(self.selector)),
            ("waves.firstSites", json!(self.first_sites)),
            ("waves.batchSize", json!(self.batch_size)),
            ("waves.pause", json!(self.pause)),
            ("waves.approval", json!(self.approval)),
            ("waves.maxFailures", json!(self.max_failures)),
        ] {
            if !value.is_null() {
                meta::set(spec, field, value);
            }
        }
    }
}

/// Catches a mistyped version. A user who may not read the registry can still start an update.
async fn check_pushed(client: &Client, firmware: Option<&str>, version: &Version, name: &str) -> anyhow::Result<()> {
    let image = release::reference(firmware, version.as_str())?;
    let path = format!("/v2/{}/manifests/{}", image.repository, image.wanted());
    if client.request(Method::HEAD, &path, "*/*", None).await?.status == StatusCode::NOT_FOUND {
        let of = firmware.map(|name| format!(" of the firmware `{name}`")).unwrap_or_default();
        bail!(
            "release {version}{of} is not in the cluster's registry\n\
             hint: push it with `dhow fleet push DIR`, or go back with `dhow fleet undo agents/{name}`"
        );
    }
    Ok(())
}

/// Rejects an empty selector, so that an unset shell variable does not update every node.
fn node_selector(text: &str) -> Result<Tree, String> {
    let parsed = LabelSelector::parse(text).map_err(|error| error.message.clone())?;
    let selector = json!({"matchLabels": parsed.required().collect::<Tree>()});
    let is_exact = LabelSelector::from_tree(&selector).is_ok_and(|labels| labels.to_string() == parsed.to_string());
    if parsed.is_everything() || !is_exact {
        return Err("expected KEY=VALUE,...; for other selectors, apply an AgentUpdate manifest".to_owned());
    }
    Ok(selector)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_selector_never_selects_more_than_it_says() {
        assert_eq!(node_selector("b=2,a=1"), Ok(json!({"matchLabels": {"a": "1", "b": "2"}})));
        for text in ["", "a", "a!=1", "a=1,!b", "a=1,a=2", "a in (1,2)"] {
            assert!(node_selector(text).is_err(), "{text}");
        }
    }
}
