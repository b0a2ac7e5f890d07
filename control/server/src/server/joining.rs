//! Decides whether a starting control node resumes its membership, joins a cluster or creates one.

use super::founding::found;
use super::keys::{former, has_recorded_key};
use super::member_store::{Opened, has_store, open_member};
use super::membership_file;
use super::sockets::reachable;
use crate::backup::restore::unfinished;
use crate::config::Config;
use crate::error::{Rebuild, ServerError};
use crate::membership::join::{self, FormerIdentity, Join, Joined};
use crate::membership::member::{self, MemberFile};
use crate::membership::ranges::{Ranges, Wanted};
use crate::membership::rebuild;
use crate::pki;
use dhow_pki::token::JoinToken;
use dhow_store::OpenError;
use dhow_tasks::Tasks;
use dhow_types::Chain;
use std::net::SocketAddr;
use std::path::Path;
use tracing::{info, warn};

/// The API's default port.
const USUAL_PORT: u16 = 6443;

/// Finds out which member this is, by its data directory or by joining, and opens its store.
pub(super) async fn open(config: &Config, bound: SocketAddr, tasks: &Tasks) -> Result<Opened, ServerError> {
    let dir = &config.data_dir;
    let address = reachable(bound);
    if bound.ip().is_unspecified() && address.ip().is_loopback() {
        warn!("this machine has no network address: if other machines cannot connect later, restart this control node");
    }
    if let Some(name) = &config.name {
        member::check_name(name).map_err(|why| ServerError::place(dir, format!("cannot be initialized: {why}")))?;
    }
    let half = unfinished(dir);
    if half.exists() && !has_store(dir) {
        // Without the unfinished store, a recovered directory would start as an empty cluster that agents trust.
        let why = if dir.join("pki").exists() {
            "has an interrupted recovery: run `dhow recover` again".to_owned()
        } else {
            format!("has an interrupted restore: run `dhow restore` again, or remove `{}`", half.display())
        };
        return Err(ServerError::place(dir, why));
    }
    let kept = open_kept(config, address, tasks).await;
    match (kept, &config.join) {
        (Ok(Some(opened)), _) => Ok(opened),
        (Err(ServerError::Lost { why, rebuild, .. }), Some(to)) => {
            let Some(name) = &rebuild.name else {
                let why = format!(
                    "belonged to a control node whose identity is lost ({why}): add `--name NAME` and a \
                     token from `dhow member add NAME`; `dhow member list` shows which name is unreachable"
                );
                return Err(ServerError::place(dir, why));
            };
            warn!(why, "the data of this control node is lost; rejoining as a new member");
            join_as_new_member(config, to, (address, name, rebuild.witness), former(dir), tasks).await
        }
        (Err(error), _) => Err(error),
        (Ok(None), Some(_)) if has_store(dir) => Err(ServerError::place(
            dir,
            "holds a cluster of its own: specify a new directory to join another cluster, or start without \
             `--join`"
                .to_owned(),
        )),
        (Ok(None), Some(to)) => {
            let name = own_name(config, address);
            join_as_new_member(config, to, (address, &name, config.witness), None, tasks).await
        }
        (Ok(None), None) => {
            if !has_store(dir) {
                membership_file::check_founding(config)?;
            }
            found(config, &own_name(config, address), address, tasks).await.map_err(|error| match error {
                ServerError::Store(error @ OpenError::Damaged { .. }) => {
                    damaged(dir, &error, Rebuild::unknown(config.name.clone(), false))
                }
                other => other,
            })
        }
    }
}

/// Joins a cluster, with an ID that no member had before.
async fn join_as_new_member(
    config: &Config,
    to: &Join,
    (address, name, witness): (SocketAddr, &str, bool),
    former: Option<FormerIdentity>,
    tasks: &Tasks,
) -> Result<Opened, ServerError> {
    let dir = &config.data_dir;
    let witness = witness || config.witness;
    let who = join::JoiningMember {
        name,
        address,
        witness,
        names: &config.tls_sans,
        settings: Ranges::resolve(None, wanted_ranges(config))?.settings(),
        former,
        defaults: config.defaults.as_deref(),
    };
    let Joined { file, kept, set_aside, defaults } = join::join(to, who, dir).await?;
    let opened = open_member(config, file, Ok(kept), address, tasks).await?;
    Ok(Opened { set_aside, joined_defaults: defaults, ..opened })
}

/// Opens the member that owns the data directory. Returns `None` if it has no owner yet.
async fn open_kept(config: &Config, address: SocketAddr, tasks: &Tasks) -> Result<Option<Opened>, ServerError> {
    let file = match MemberFile::load(&config.data_dir) {
        Ok(None) => return Ok(None),
        Ok(Some(file)) => file,
        Err(error @ ServerError::Member { .. }) => {
            let rebuild = Rebuild::unknown(config.name.clone(), config.witness);
            return Err(lost(&config.data_dir, error.to_string(), rebuild));
        }
        Err(error) => return Err(error),
    };
    open_again(config, file, config.join.as_ref(), address, tasks).await.map(Some)
}

fn lost(dir: &Path, why: String, rebuild: Rebuild) -> ServerError {
    let rebuild = Rebuild { has_certificate: !rebuild.witness && former(dir).is_some(), ..rebuild };
    ServerError::Lost { dir: dir.to_owned(), why, rebuild }
}

fn damaged(dir: &Path, error: &OpenError, rebuild: Rebuild) -> ServerError {
    lost(dir, error.to_string(), Rebuild { can_salvage: !rebuild.witness, ..rebuild })
}

/// Checks a member's data directory against the settings, and opens it.
async fn open_again(
    config: &Config,
    file: MemberFile,
    join: Option<&Join>,
    address: SocketAddr,
    tasks: &Tasks,
) -> Result<Opened, ServerError> {
    let dir = &config.data_dir;
    if let Some(wanted) = config.name.as_ref().filter(|wanted| **wanted != file.name) {
        let why = format!("belongs to the control node `{}`, not to `{wanted}`: specify another directory", file.name);
        return Err(ServerError::place(dir, why));
    }
    if config.witness && !file.witness {
        let why = "belongs to a control node that stores objects: to make it a witness, run `dhow member remove` on \
         another control node, then rejoin with an empty directory";
        return Err(ServerError::place(dir, why.to_owned()));
    }
    if let Some(url) = member::superseded_by(dir) {
        return Err(rebuild::superseded(dir, &file.name, file.witness, &url));
    }
    let advice = match file.members.len() {
        0 | 1 => format!(
            "; restore a backup, such as the latest in `{}`, and keep the volumes in `nodes`",
            dir.join("backups").display()
        ),
        _ => String::new(),
    };
    let gone = |why: String| lost(dir, why + &advice, Rebuild::new(&file.name, file.witness, file.id, &file.members));
    let kept = match pki::load(dir, file.witness) {
        Ok(Some(kept)) => Ok(kept),
        Ok(None) => Err(gone("its `pki` is missing".to_owned())),
        Err(ServerError::Pki(error)) => Err(gone(format!("its `pki` cannot be read: {}", Chain(&error)))),
        Err(error) => return Err(error),
    };
    // The store has the CA, if its own key is left.
    let kept = match kept {
        Err(lost) if file.witness || !has_store(dir) || !dir.join("pki").exists() => return Err(lost),
        kept => kept,
    };
    // A single member records its new key by itself. Others would refuse its links for ever.
    if file.members.len() > 1 && !has_recorded_key(dir, &file) {
        return Err(gone("its `pki/server.key` is missing or was replaced".to_owned()));
    }
    if !file.fresh && !has_store(dir) {
        // It would vote again on what it had forgotten.
        return Err(gone("its `store` is missing".to_owned()));
    }
    if let (Some(Join { token, .. }), Ok(kept)) = (join, &kept) {
        let other = token.trim().parse::<JoinToken>().is_ok_and(|token| !kept.record.matches(&token).unwrap_or(true));
        if other {
            let why = "belongs to a different cluster than the token: specify another directory, or start without \
             `--join`";
            return Err(ServerError::place(dir, why.to_owned()));
        }
    }
    let lacks_keys = kept.is_err();
    match open_member(config, file.clone(), kept, address, tasks).await {
        Err(ServerError::Store(error @ OpenError::Damaged { .. })) => {
            Err(damaged(dir, &error, Rebuild::new(&file.name, file.witness, file.id, &file.members)))
        }
        // The other members have all data, unless the key is in a file that the operator may just have mixed up.
        Err(ServerError::Store(error @ OpenError::NoKey { .. }))
            if lacks_keys || (file.members.len() > 1 && config.encryption_key_file.is_none()) =>
        {
            Err(gone(error.to_string()))
        }
        opened => opened.inspect(|_| {
            if join.is_some() {
                info!("this control node has already joined; not joining again");
            }
        }),
    }
}

pub(super) fn wanted_ranges(config: &Config) -> Wanted<'_> {
    let address = reachable(config.bind).ip();
    Wanted { services: config.service_cidr.as_deref(), pods: config.cluster_cidr.as_deref(), address }
}

/// Returns the configured name, or the machine's. That includes an unusual port, because several control nodes may run
/// on one machine.
fn own_name(config: &Config, address: SocketAddr) -> String {
    if let Some(name) = &config.name {
        return name.clone();
    }
    let host = pki::host_name().unwrap_or_default().to_lowercase();
    let host = if member::check_name(&host).is_ok() { host } else { "control".to_owned() };
    if address.port() == USUAL_PORT { host } else { format!("{host}-{}", address.port()) }
}
