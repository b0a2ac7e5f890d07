//! Gives a claim the data that it had on this node before a restore of the control nodes.
//!
//! The restored store lacks the claims that were created after its backup. If it creates one again, that has a new volume.

use std::fs;
use std::io;
use std::path::Path;

use dhow_agent::k8s::Pod;
use dhow_agent::volumes::{VolumeContent, VolumePlan, claim_name};

use super::identity;
use super::mounter::Mounter;

/// Moves the former directories of a Pod's claims to the places of their volumes.
pub(super) async fn take_over(mounter: &Mounter, pod: &Pod, plans: &[VolumePlan]) -> Result<(), String> {
    let saved = mounter.objects.last_known();
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    for volume in pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()) {
        let Some(claim) = claim_name(pod, volume).map(|name| format!("{namespace}/{name}")) else { continue };
        let content = plans.iter().find(|plan| plan.name == volume.name).map(|plan| &plan.content);
        let Some(VolumeContent::Local { handle, is_replicated: false, .. }) = content else { continue };
        let Some(former) = saved.former_volume(&claim).filter(|former| former != handle) else { continue };
        let Some((from, to)) = mounter.layout.local_volume(&former).zip(mounter.layout.local_volume(handle)) else {
            continue;
        };
        let failed = format!("giving claim {claim} the data that it had before the restore");
        mounter.on_disk(namespace, move || rename(&from, &to).map_err(|error| format!("{failed}: {error}"))).await?;
        saved.forget_volume(&claim);
    }
    Ok(())
}

fn rename(from: &Path, to: &Path) -> io::Result<()> {
    if !from.try_exists()? {
        return Ok(());
    }
    if fs::read_dir(to).is_ok_and(|mut entries| entries.next().is_some()) {
        let [from, to] = [from, to].map(Path::display);
        return Err(io::Error::other(format!("both `{from}` and `{to}` have data; move the unwanted one away")));
    }
    identity::install(to, || fs::rename(from, to))?;
    to.parent().map_or(Ok(()), dhow_files::sync_directory)?;
    identity::forget(from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_former_directory_never_replaces_data() {
        for (former, present, expected) in
            [(Some("old"), None, Ok("old")), (None, Some("new"), Ok("new")), (Some("old"), Some("new"), Err("new"))]
        {
            let root = tempfile::tempdir().unwrap();
            let [from, to] = ["from", "to"].map(|name| root.path().join(name));
            for (dir, data) in [(&from, former), (&to, present)] {
                data.inspect(|data| fs::create_dir(dir).and_then(|()| fs::write(dir.join("f"), data)).unwrap());
            }
            let result = rename(&from, &to);
            let data = fs::read_to_string(to.join("f")).unwrap();
            assert_eq!(if result.is_ok() { Ok(&*data) } else { Err(&*data) }, expected);
        }
    }
}
