//! Tells the control node that a backup is stored. Only then does `dhow status` count it.

use dhow_client::Client;
use dhow_server::{Receipt, VolumeList};
use dhow_types::Time;
use std::os::unix::fs::FileTypeExt as _;
use std::path::Path;

/// 9P, AFS, Ceph, CIFS, FUSE, NFS and SMB 2. A file on one of them has probably left this machine.
const NETWORK_FILE_SYSTEMS: [u32; 7] =
    [0x0102_1997, 0x6b41_4653, 0x00c3_6400, 0xff53_4d42, 0x6573_5546, 0x6969, 0xfe53_4d42];

/// Confirms a backup. `volumes_at` is the time at which it began, if it includes volumes.
pub(super) async fn send(
    client: &Client,
    place: &Path,
    bytes: u64,
    volumes_at: Option<Time>,
    volumes: &VolumeList,
) -> anyhow::Result<()> {
    let is_discarded = place.metadata().is_ok_and(|it| it.file_type().is_char_device());
    anyhow::ensure!(!is_discarded, "`{}` is a character device", place.display());
    let lacking = volumes.lacking.iter().map(|(name, _)| name).chain(volumes.kept.iter().map(|(name, ..)| name));
    let receipt = Receipt {
        bytes,
        volumes_at,
        lacking: lacking.map(|name| name.volume.clone()).collect(),
        damaged: volumes.damaged.iter().map(|(name, files)| (name.volume.clone(), files.clone())).collect(),
        boot_id: dhow_server::boot_id().filter(|_| is_on_this_machine(place)),
    };
    client.create("/dhow/v1/backup", &serde_json::to_value(receipt)?).await?;
    Ok(())
}

/// Returns false for a URL, and for a pipe, whose other end is unknown.
fn is_on_this_machine(place: &Path) -> bool {
    place.metadata().is_ok_and(|it| it.is_file() || it.file_type().is_block_device())
        && rustix::fs::statfs(place).is_ok_and(|it| !NETWORK_FILE_SYSTEMS.contains(&(it.f_type as u32)))
}
