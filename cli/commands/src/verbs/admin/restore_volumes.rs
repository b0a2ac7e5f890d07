//! `dhow restore --volumes`: sends the volumes of a backup to a running cluster.

use super::backup_place;
use super::restore_copies::{Found, Search};
use super::restore_folder::{self, Folder, Source, pass_over};
use super::snapshot_import::Import;
use crate::kube::Global;
use crate::output;
use anyhow::{Context as _, anyhow, bail};
use dhow_api::status::Reason;
use dhow_api::{Tree, meta};
use dhow_client::{Client, SessionEvent, SessionInput, SessionOutput, escape};
use dhow_server::{VolumeIndex, VolumeName, VolumePart, VolumeReader};
use dhow_types::Time;
use std::collections::BTreeMap;
use std::io::{ErrorKind, Read};
use std::path::Path;
use tokio::task::block_in_place;

const PIECE_BYTES: usize = 256 << 10;

/// The volumes that a backup has skipped, with the reasons, by PersistentVolume.
type Skipped = BTreeMap<String, (VolumeName, String)>;

/// The volumes to restore, and their destination.
#[derive(clap::Args)]
#[group(id = "volume-options", multiple = true, conflicts_with = "data_dir")]
pub(super) struct Args {
    /// Restore only this claim; can be repeated
    #[arg(long = "claim", value_name = "NAMESPACE/NAME")]
    claims: Vec<String>,
    /// The node for snapshots, and for volumes whose nodes were removed from the cluster
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Leave the claims alone, and create a VolumeSnapshot CLAIM-SUFFIX for each in its namespace
    #[arg(long, value_name = "SUFFIX")]
    as_snapshots: Option<String>,
    /// Replace the data of the named claims, which no Pod may be using; their node sets the present data aside
    #[arg(long, requires = "claims", conflicts_with = "as_snapshots")]
    replace: bool,
}

impl Args {
    pub(super) fn of_claims(claims: Vec<String>) -> Self {
        Self { claims, node: None, as_snapshots: None, replace: false }
    }
}

pub(super) fn open<R: Read>(input: R) -> anyhow::Result<VolumeReader<R>> {
    block_in_place(|| VolumeReader::open(input))?
        .context("the backup has no volumes: only `dhow backup --volumes` includes them")
}

/// The backup that was chosen in a folder.
struct Chosen {
    backup: Source,
    index: VolumeIndex,
    /// The sources of the volumes that it has skipped, or saved with damaged files.
    substitutes: Vec<Source>,
}

impl Chosen {
    async fn among(mut folder: Folder) -> anyhow::Result<Self> {
        loop {
            let backup = folder.next_newest()?;
            let (input, _) = backup_place::open(&backup.place).await?;
            let opened = block_in_place(|| VolumeReader::open(input));
            if matches!(opened, Ok(None)) {
                pass_over(&backup.place, "it has no volumes");
                continue;
            }
            let (mut input, _) = backup_place::open(&backup.place).await?;
            match block_in_place(|| VolumeIndex::read(&mut input, backup.time)) {
                Ok(VolumeIndex { damage: Some(error), .. }) => pass_over(&backup.place, error),
                Err(error) if error.kind() == ErrorKind::InvalidData => pass_over(&backup.place, error),
                index => return Ok(Self { index: index?, substitutes: folder.choose(&backup).await?, backup }),
            }
        }
    }

    fn has_damaged(&self, name: &VolumeName) -> bool {
        self.index.find(name).is_some_and(|located| located.damaged.is_some())
    }
}

pub(super) async fn run(args: &Args, place: &Path, global: &Global) -> anyhow::Result<()> {
    let chosen = match Folder::open(place, None).await? {
        Some(folder) => Some(Chosen::among(folder).await?),
        None => None,
    };
    let place = chosen.as_ref().map_or(place, |chosen| &chosen.backup.place);
    let (input, _) = backup_place::open(place).await?;
    let client = &global.session()?.client;
    let mut backup = open(input)?;
    let mut unseen = args.claims.clone();
    let mut failures = 0;
    let mut failed = None::<(VolumeName, anyhow::Error)>;
    let mut damage = None;
    let mut kept = BTreeMap::new();
    let mut skipped = Skipped::new();
    loop {
        match damage.take() {
            // The damaged part was not one of the selected volumes, or its failure has been counted.
            Some(error) if backup.can_go_on() => output::note(format!("warning: {error}")),
            Some(error) => return Err(anyhow::Error::from(error)),
            None => {}
        }
        let next = block_in_place(|| backup.next_volume());
        // The entry after an unfinished archive has the real reason.
        if let Some((name, error)) = failed.take()
            && !matches!(&next, Ok(Some((next, part))) if *next == name && !matches!(part, VolumePart::Damaged(_)))
        {
            failures += 1;
            output::note(format!("{name}: not restored: {error:#}"));
        }
        let (name, part) = match next {
            Ok(Some(next)) => next,
            Ok(None) => break,
            Err(error) => {
                damage = Some(error);
                continue;
            }
        };
        let claim = format!("{}/{}", name.namespace, name.claim);
        unseen.retain(|wanted| *wanted != claim);
        if args.claims.is_empty() || args.claims.contains(&claim) {
            let restored = match part {
                _ if chosen.as_ref().is_some_and(|chosen| chosen.has_damaged(&name)) => {
                    skipped.insert(name.volume.clone(), (name, "it has damaged files".to_owned()));
                    continue;
                }
                VolumePart::Skipped(why) => {
                    skipped.insert(name.volume.clone(), (name, why));
                    continue;
                }
                VolumePart::Kept(time, _) => {
                    kept.insert(name.volume, time);
                    continue;
                }
                VolumePart::Damaged(files) => {
                    output::note(format!("warning: the backup of {name} has {files}"));
                    continue;
                }
                VolumePart::Deleted if args.claims.is_empty() => Ok("left out, because it was deleted".to_owned()),
                VolumePart::Deleted => Err(anyhow!("it was deleted during the backup, so use an earlier one")),
                VolumePart::Archive(mut archive) => {
                    restore(args, client, &name, &mut archive, kept.remove(&name.volume)).await
                }
            };
            match restored {
                Ok(result) => output::line(format!("{name}: {result}")),
                Err(error) => failed = Some((name, error)),
            }
        }
    }
    if !skipped.is_empty() {
        failures += restore_skipped(args, client, (place, chosen.as_ref()), skipped).await;
    }
    if !unseen.is_empty() {
        bail!("the backup has no volume of {}; name claims as NAMESPACE/NAME", unseen.join(", "));
    }
    anyhow::ensure!(failures == 0, "{failures} of the volumes could not be restored; fix that and repeat the command");
    Ok(())
}

/// Restores each volume from the best copy beside the backup. Returns the number of failures.
async fn restore_skipped(
    args: &Args,
    client: &Client,
    (backup, chosen): (&Path, Option<&Chosen>),
    skipped: Skipped,
) -> usize {
    let mut search = Search::new(skipped.values().map(|(name, _)| name.clone()));
    let searched = async {
        let Some(chosen) = chosen else { return search.read(&restore_folder::substitutes(backup).await?).await };
        search.add(backup, &chosen.index);
        search.read(&chosen.substitutes).await
    };
    if let Err(error) = searched.await {
        output::note(format!("warning: the search for other copies failed: {error:#}"));
    }
    let (found, missing) = search.finish();
    let mut failures = missing.len();
    for Found { name, place, located } in found {
        let restored = async {
            let (input, _) = backup_place::open_at(&place, located.offset).await?;
            let mut archive = block_in_place(|| located.archive(input))?;
            restore(args, client, &name, &mut archive, Some(located.time)).await
        };
        match restored.await {
            Ok(result) => output::line(format!("{name}: {result}")),
            Err(error) => {
                failures += 1;
                output::note(format!("{name}: not restored: {error:#}"));
            }
        }
    }
    for (name, why) in missing.iter().filter_map(|name| skipped.get(&name.volume)) {
        output::note(format!("{name}: not restored: the backup skipped it, and no other copy was found: {why}"));
    }
    failures
}

/// Restores one archive, and describes the result. `time` is that of its data, if it differs from the backup's.
async fn restore(
    args: &Args,
    client: &Client,
    name: &VolumeName,
    archive: &mut impl Read,
    time: Option<Time>,
) -> anyhow::Result<String> {
    let result = match &args.as_snapshots {
        Some(suffix) => as_snapshot(args, client, name, suffix, archive).await?,
        None => in_place(args, client, name, archive).await?,
    };
    Ok(result + &time.map(|time| format!(" (its backup is from {})", time.to_rfc3339())).unwrap_or_default())
}

async fn in_place(args: &Args, client: &Client, name: &VolumeName, archive: &mut impl Read) -> anyhow::Result<String> {
    let volume = if args.replace { present_volume(client, name).await? } else { name.volume.clone() };
    let (input, output) = match client.session(&path(args, "volume", &volume)).await {
        Err(error) if error.status().is_some_and(|status| status.reason == Reason::AlreadyExists.as_str()) => {
            anyhow::ensure!(
                !args.replace,
                "{error}, and the control node cannot replace it: upgrade that, or wait until the volume has a primary"
            );
            return Ok("kept, because a node still has its data".to_owned());
        }
        Err(error) if error.is(404) => {
            bail!(
                "{error}; use --as-snapshots to get its data, or --claim and --replace if the claim was created again"
            )
        }
        session => session?,
    };
    let status = upload(input, output, archive).await?;
    let result = if meta::truth(&status, "kept") { "kept the data that was found" } else { "restored" };
    let node = meta::text(&status, "node");
    if !args.replace && is_unused(client, name).await {
        output::note(format!(
            "warning: no Pod uses the claim {}/{}, so the data on node {node} has no effect yet. If the claim was a \
             device's own, a replacement gets it only with that device's name; see `dhow node approve --help`",
            name.namespace, name.claim
        ));
    }
    Ok(format!("{result} on node {node}"))
}

/// Returns the PersistentVolume that a claim has now, which is another if the claim was deleted and created again.
async fn present_volume(client: &Client, name: &VolumeName) -> anyhow::Result<String> {
    let path = format!("/api/v1/namespaces/{}/persistentvolumeclaims/{}", escape(&name.namespace), escape(&name.claim));
    let claim = match client.get(&path).await {
        Err(error) if error.is(404) => return Ok(name.volume.clone()),
        claim => claim?,
    };
    let volume = meta::text(&claim, "spec.volumeName");
    anyhow::ensure!(
        !volume.is_empty(),
        "the claim has no volume yet: start and stop its Pod once, or use --as-snapshots"
    );
    Ok(volume.to_owned())
}

/// Checks whether the Pods of a claim's namespace can be read, and none names it.
async fn is_unused(client: &Client, VolumeName { namespace, claim, .. }: &VolumeName) -> bool {
    let uses = |pod: &Tree| {
        meta::list(pod, "spec.volumes").iter().any(|volume| match volume.get("ephemeral") {
            Some(_) => *claim == format!("{}-{}", meta::name(pod), meta::text(volume, "name")),
            None => meta::text(volume, "persistentVolumeClaim.claimName") == claim,
        })
    };
    // A fleet has as many claims as Pods, so the Pods of a device's own node are tried first.
    let path = format!("/api/v1/namespaces/{}/pods", escape(namespace));
    let of_device = claim.split_once(".node.").map(|(_, node)| format!("{path}?fieldSelector=spec.nodeName%3D{node}"));
    for path in of_device.into_iter().chain([path]) {
        if claim.is_empty() || client.get(&path).await.map_or(true, |pods| meta::list(&pods, "items").iter().any(uses))
        {
            return false;
        }
    }
    true
}

async fn as_snapshot(
    args: &Args,
    client: &Client,
    name: &VolumeName,
    suffix: &str,
    archive: &mut impl Read,
) -> anyhow::Result<String> {
    anyhow::ensure!(!name.claim.is_empty(), "it had no claim, so it belongs to no namespace");
    let snapshot_name = format!("{}-{suffix}", name.claim);
    let import = Import::check(client, &name.namespace, &snapshot_name, "backup").await?;
    let (input, output) = client.session(&path(args, "snapshot", &import.content)).await?;
    let status = upload(input, output, archive).await?;
    import.create(client, meta::text(&status, "snapshotHandle")).await?;
    Ok(format!("created VolumeSnapshot {snapshot_name} on node {}", meta::text(&status, "node")))
}

fn path(args: &Args, kind: &str, name: &str) -> String {
    let node = escape(args.node.as_deref().unwrap_or_default());
    format!("/dhow/v1/restore?{kind}={}&node={node}&replace={}", escape(name), args.replace)
}

/// Sends an archive, and returns the server's status.
async fn upload(mut input: SessionInput, mut output: SessionOutput, archive: &mut impl Read) -> anyhow::Result<Tree> {
    let send = async {
        let mut piece = vec![0; PIECE_BYTES];
        loop {
            // The node keeps nothing unless the input is ended, which follows the checksum's verification.
            match block_in_place(|| archive.read(&mut piece))? {
                0 => return anyhow::Ok(input.end().await?),
                read => input.write(&piece[..read]).await?,
            }
            tokio::task::yield_now().await;
        }
    };
    let ended = tokio::select! {
        biased;
        ended = output.next() => ended?,
        Err(error) = send => return Err(error),
    };
    match ended.context("the control node closed the connection")? {
        SessionEvent::Ended(status) if status["status"] == "Success" => Ok(status),
        SessionEvent::Ended(status) => Err(anyhow!("{}", meta::text(&status, "message"))),
        SessionEvent::Stdout(_) | SessionEvent::Stderr(_) => bail!("the control node sent unexpected data"),
    }
}
