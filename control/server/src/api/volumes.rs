//! Records that a node has created the directory of a local or shared volume, so that a missing one is known to be lost.
//! Writes the usage and the damage that a node reports into the volume's claim.

use crate::admission::Admission;
use crate::protocol::body::{RequestBody, read_body};
use crate::protocol::response::{self, ApiResponse, Style};
use dhow_api::kinds::{Kind, Kinds};
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_gate::User;
use dhow_gate::access::shares::may_report;
use dhow_gate::authorize::VOLUMES_PATH;
use dhow_gate::write::{self as plan, Name, Part};
use dhow_health::claim::{Measurement, Usage};
use dhow_health::damage::DamagedFiles;
use dhow_replication::{RECORD_ANNOTATION, Record};
use dhow_state::Key;
use dhow_types::Time;
use serde::Deserialize;
use serde_json::json;

/// The annotation with the time of the report. Agents read it.
const CREATED: &str = "dhow.dev/volume-created";

#[derive(Deserialize)]
struct Report {
    name: String,
    usage: Option<Measurement>,
    #[serde(default)]
    damage: DamagedFiles,
}

/// POST `/dhow/v1/volumes`. Nodes have no permission to change a volume that is in use, so the server annotates it.
pub(crate) async fn mark_created(
    admission: &Admission,
    user: &User,
    body: RequestBody,
) -> Result<ApiResponse, ApiError> {
    let node = user.node().ok_or_else(|| ApiError::forbidden_path(&user.name, "post", VOLUMES_PATH))?;
    let report: Report = serde_json::from_slice(&read_body(body).await?)
        .map_err(|error| ApiError::bad_request(format!("error decoding the volume's report: {error}")))?;
    let kind: &Kind = Kinds::built_in().by_kind("v1", "PersistentVolume").expect("the kind is built in");
    let name = Name { namespace: "", name: &report.name };
    if let Some(usage) = report.usage {
        let volume = plan::key_of(kind, name);
        edit_claim(admission, node, &volume, Part::Status, &|claim, now| report.damage.record(claim, node, now))
            .await?;
        edit_claim(admission, node, &volume, Part::Main, &|claim, now| Usage::record(claim, usage, now)).await?;
        return Ok(response::tree(200, &json!({"name": report.name}), Style::PLAIN));
    }
    let written = admission.write(kind, false, |ctx| {
        let volume = ctx.view.get(&plan::key_of(kind, name)).map(|volume| volume.tree());
        let is_on_node = |volume: &Tree| is_only_on(node, volume) || may_report(node, volume, ctx.view);
        let Some(mut volume) = volume.filter(is_on_node) else {
            return Err(ApiError::refused("persistentvolumes", name.name, "the volume is not on the reporting node"));
        };
        if meta::annotation(&volume, CREATED).is_none() {
            meta::set_annotation(&mut volume, CREATED, &ctx.now.to_rfc3339());
        }
        plan::update(ctx, kind, name, volume)
    });
    written.await?;
    Ok(response::tree(200, &json!({"name": report.name}), Style::PLAIN))
}

/// Changes the claim of a volume that `node` leads.
async fn edit_claim(
    admission: &Admission,
    node: &str,
    volume: &Key,
    part: Part,
    edit: &(dyn Fn(&mut Tree, Time) + Sync),
) -> Result<(), ApiError> {
    let kind: &Kind = Kinds::built_in().by_kind("v1", "PersistentVolumeClaim").expect("the kind is built in");
    let written = admission.write(kind, false, |ctx| {
        let refused = |why| ApiError::refused("persistentvolumes", &volume.name, why);
        let leads = |volume: &Tree| match meta::annotation(volume, RECORD_ANNOTATION) {
            Some(record) => Record::parse(record).is_ok_and(|record| record.primary.as_str() == node),
            None => is_only_on(node, volume),
        };
        let stored = ctx.view.get(volume).map(|volume| volume.tree()).filter(leads);
        let stored = stored.ok_or_else(|| refused("the volume is not on the reporting node"))?;
        let bound = &stored["spec"]["claimRef"];
        let name = Name { namespace: meta::text(bound, "namespace"), name: meta::text(bound, "name") };
        let claim = ctx.view.get(&plan::key_of(kind, name)).map(|claim| claim.tree());
        let mut claim =
            claim.filter(|claim| bound["uid"] == meta::uid(claim)).ok_or_else(|| refused("it has no claim"))?;
        edit(&mut claim, ctx.now);
        plan::update_part(&ctx.unasked(), kind, name, claim, part)
    });
    written.await.map(drop)
}

fn is_only_on(node: &str, volume: &Tree) -> bool {
    let [term] = meta::list(volume, "spec.nodeAffinity.required.nodeSelectorTerms") else { return false };
    meta::list(term, "matchExpressions")
        .contains(&json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}))
}
