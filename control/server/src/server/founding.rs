//! Creates a cluster with its first member.

use super::member_store::{Opened, open_store};
use crate::clock::now;
use crate::config::Config;
use crate::error::ServerError;
use crate::membership::encryption;
use crate::membership::member::{self, Cluster, ClusterId, FOUNDER, Member, MemberFile};
use crate::pki::authority::{self, CaRecord};
use crate::pki::{self, StoredKeys};
use dhow_gate::write::claims::CLAIMS;
use dhow_pki::{Ca, KeyId};
use dhow_state::{Expect, Op, Txn};
use dhow_store::{Replica, Start};
use dhow_tasks::Tasks;
use std::net::SocketAddr;

/// Makes this member the only one of its cluster. The store is new, from a backup, or from a version without members.
pub(super) async fn found(
    config: &Config,
    name: &str,
    address: SocketAddr,
    tasks: &Tasks,
) -> Result<Opened, ServerError> {
    let dir = &config.data_dir;
    if config.witness {
        return Err(ServerError::place(
            dir,
            "cannot be initialized: a witness can only join a cluster, not create one".to_owned(),
        ));
    }
    authority::check_founding_time(now())
        .map_err(|why| ServerError::place(dir, format!("cannot be initialized: {why}")))?;
    let key_pem = pki::founding_key(dir)?;
    let key_id = Some(KeyId::of_private_key(&key_pem)?);
    let names = config.tls_sans.clone();
    let host = pki::host_name();
    let member = Member { names, host, key_id, ..Member::new(FOUNDER, name, address) };
    let id = ClusterId::random()?;
    let (replica, links, store_keys) = open_store(config, &member, Start::New, (id, &[]), tasks).await?;
    let recorded = Cluster::of(&replica.state()).map(|(cluster, _)| cluster);
    let ca = match &recorded {
        Some(recorded) => Ca::load(&recorded.ca_cert, &recorded.ca_key)?,
        None => pki::load_ca(dir)?.map_or_else(|| Ca::create("dhow-ca", now()), Ok)?,
    };
    let record = CaRecord::stored(&replica.state()).0.unwrap_or_else(|| CaRecord::of(&ca));
    let kept = StoredKeys { ca, record, given: None };
    pki::save(dir, &key_pem, &kept)?;
    let cluster = Cluster {
        id: id.to_string(),
        ca_cert: kept.ca.cert_pem().to_owned(),
        ca_key: kept.ca.key_pem().unwrap_or_default().to_owned(),
        next_member: recorded.as_ref().map_or(FOUNDER + 1, |recorded| recorded.next_member),
        generation: recorded.map_or(0, |recorded| now().as_ms().unsigned_abs().max(recorded.generation + 1)),
    };
    let marks = super::restored_volumes::mark(&replica.state(), cluster.generation);
    let pauses = super::restored_updates::pause(&replica.state(), now());
    for txn in marks.into_iter().chain(pauses) {
        let written = replica.write(txn).await;
        written.map_err(|error| ServerError::Refused(format!("marking the restored objects: {error}")))?;
    }
    let ops = founding(&replica, &cluster, &member);
    let written = replica.write(Txn { ops }).await;
    written.map_err(|error| ServerError::Refused(format!("writing the initial cluster record: {error}")))?;
    let mut file = MemberFile::new(id, &member, vec![member.clone()]);
    file.fresh = false;
    file.generation = cluster.generation;
    file.save(dir)?;
    Ok(Opened {
        replica,
        links,
        store_keys,
        kept,
        file,
        member,
        is_founding: true,
        set_aside: None,
        joined_defaults: None,
    })
}

/// Returns the writes that record the cluster and its founder, and remove the members of a backup.
fn founding(replica: &Replica, cluster: &Cluster, me: &Member) -> Vec<Op> {
    let state = replica.state();
    let mut ops = vec![cluster.put(Expect::Any), me.put(Expect::Any)];
    let claims = me.claim();
    let others = state.list(member::MEMBERS, None).filter(|object| object.key != me.key());
    let old = state.list(CLAIMS, None).filter(|claim| claim.key.name.starts_with("member-"));
    let (kept, gone): (Vec<_>, Vec<_>) =
        others.chain(old).partition(|object| claims.iter().any(|claim| *claim.key() == object.key));
    ops.extend(gone.iter().map(|object| Op::Delete { key: object.key.clone(), expect: Expect::Present, last: None }));
    ops.extend(encryption::forget(&state));
    let certificates = member::all(&state).into_iter().flat_map(|old| pki::certs::keys_of_member(old.id, &old.name));
    let certificates: std::collections::BTreeSet<_> = certificates.filter(|key| state.get(key).is_some()).collect();
    ops.extend(certificates.into_iter().map(|key| Op::Delete { key, expect: Expect::Present, last: None }));
    ops.extend(claims.into_iter().filter(|claim| !kept.iter().any(|object| object.key == *claim.key())));
    ops
}
