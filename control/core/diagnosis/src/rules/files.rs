//! Reports the workloads that write files or built-in stores outside their volumes.

use crate::findings::Findings;
use crate::report::Problem;
use crate::snapshot::{Snapshot, condition};
use dhow_api::meta;

const CONDITION: &str = "dhow.dev/FilesOutsideVolumes";
const CODE: &str = "FilesOutsideVolumes";

pub(super) fn check(cluster: &Snapshot, found: &mut Findings) {
    for view in cluster.observed.pods().filter(|pod| !pod.object().index.deleting) {
        let object = view.object();
        if !std::str::from_utf8(object.json()).is_ok_and(|json| json.contains(CONDITION)) {
            continue;
        }
        let pod = object.only("status");
        let Some(state) = condition(&pod, CONDITION, "True") else { continue };
        let volumes = object.part("spec.volumes");
        let claim = volumes.as_array().into_iter().flatten().find(|volume| volume["persistentVolumeClaim"].is_object());
        let note = match (state["reason"].as_str(), claim) {
            // Its owner expects the claim to keep the data.
            (Some("NoStoreVolume"), Some(claim)) => Problem::warning(CODE, "Writes to a store that is not in its claim")
                .next(format!(
                    "The data ends with the container. To keep it, rename the volume `{}` to `default`, and mount it in that container. If it is temporary, mount an `emptyDir` named `default`.",
                    meta::text(claim, "name")
                )),
            (Some("NoStoreVolume"), None) => Problem::expected(CODE, "Writes to a store that ends with the container").next(
                "To keep the data, mount a claim under the volume name `default`. If it is temporary, mount an `emptyDir` under that name.",
            ),
            _ => Problem::expected(CODE, "Writes files that end with the container")
                .next("To keep them, mount a claim at that folder. If they are temporary, mount an `emptyDir` there."),
        };
        let note = note.stated_in(state);
        found.add_to(cluster.subject_of(view), Problem { pods: vec![object.key.name.to_string()], ..note });
    }
}
