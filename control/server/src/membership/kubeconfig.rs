//! Writes the administrator's kubeconfig: this control node first, then the others. A witness serves no objects, so it
//! comes last in its own.

use crate::clock::now;
use crate::error::ServerError;
use crate::membership::member::Member;
use crate::membership::{Membership, witness};
use crate::pki::holders::Holders;
use crate::pki::{self, certs};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use dhow_gate::keys::KeyStatus;
use dhow_pki::{Identity, Usage};
use dhow_tasks::Tasks;
use dhow_types::{Backoff, Chain};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tracing::info;

/// How often the administrator's certificate is looked at.
const LOOK_EVERY: Duration = Duration::from_secs(3600);

const DUTY: &str = "renewing the administrator's certificate";

/// Delays before attempts to replace a revoked key, or to have that of a witness recorded or signed by a new CA.
const RECORD_RETRY: Backoff = Backoff::from_ms(500, 600_000);

/// `https://ip:port`, as clients on this host reach it.
pub(crate) fn local_url(mut address: SocketAddr) -> String {
    if address.ip().is_unspecified() {
        address.set_ip(match address {
            SocketAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
            SocketAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
        });
    }
    format!("https://{address}")
}

/// The kubeconfig as it is now, and a task that keeps it true.
pub(crate) fn start(
    membership: &Arc<Membership>,
    holders: Arc<Holders>,
    tasks: &Tasks,
    admin: &Identity,
    bound: SocketAddr,
) -> watch::Receiver<String> {
    let url = local_url(bound);
    let (sender, receiver) = watch::channel(render(membership, &url, admin, &membership.known_members()));
    tasks.spawn("kubeconfig", follow(membership.clone(), holders, url, admin.clone(), sender));
    receiver
}

async fn follow(
    membership: Arc<Membership>,
    holders: Arc<Holders>,
    url: String,
    mut admin: Identity,
    sender: watch::Sender<String>,
) {
    let mut clock = membership.store.health.clock_changed.subscribe();
    if certs::is_valid(&admin) {
        certs::record(&membership.store, &admin.cert_pem, &membership.member.name).await;
    } else {
        // The clock may have been set during the start, before anything listened.
        clock.mark_changed();
    }
    // A witness cannot write, and one that joined under an earlier release has no record of this key, which its removal
    // needs. The member that renews the certificate writes the record, once that member is upgraded.
    let mut is_recorded = !membership.member.witness;
    let mut backoff = RECORD_RETRY;
    let mut members = membership.members.subscribe();
    let mut ca = membership.certs.ca_changes();
    loop {
        let text = render(&membership, &url, &admin, &membership.known_members());
        sender.send_if_modified(|known| {
            let changed = *known != text;
            *known = text;
            changed
        });
        let credential = certs::credential_of(&admin.cert_pem).expect("this control node's certificate is well-formed");
        let revoked = holders.revocation(credential.clone());
        // A witness has no records, and finds out when it renews.
        let is_revoked = || !holders.is_witness && credential.status(&membership.store.view()) == KeyStatus::Revoked;
        let is_settled = is_recorded && !is_revoked() && membership.certs.ca().has_issued(&admin);
        let look =
            if is_settled { LOOK_EVERY } else { backoff.next_delay() }.min(membership.certs.renewal_interval_max());
        let changed = async {
            tokio::select! {
                changed = members.changed() => changed,
                changed = ca.changed() => changed,
                changed = clock.changed() => changed,
                () = revoked => Ok(()),
            }
        };
        let woken = membership.store.stop.or(tokio::time::timeout(look, changed)).await;
        let (None | Some(Ok(Err(_)))) = woken else {
            let is_needed = is_revoked() || is_due(&admin) || !membership.certs.ca().has_issued(&admin);
            let duties = &membership.store.health.duties;
            if (is_needed || !is_recorded) && membership.store.clock.fault().is_none() {
                let result = renewed(&membership, &admin).await.map_err(|error| Chain(&error).to_string());
                if let Some(witness::Renewed { identity: fresh, is_recorded: was_recorded }) =
                    duties.report(DUTY, result)
                {
                    info!("renewed the administrator's certificate");
                    certs::record(&membership.store, &fresh.cert_pem, &membership.member.name).await;
                    (admin, is_recorded) = (fresh, was_recorded);
                }
            }
            // A certificate that only lacks its record works, and the next attempt may come long after an outage.
            if !is_needed {
                duties.clear(DUTY);
            }
            continue;
        };
        return;
    }
}

async fn renewed(membership: &Membership, admin: &Identity) -> Result<witness::Renewed, ServerError> {
    match membership.certs.founding_ca.key_pem() {
        Some(_) => {
            let identity = membership.certs.issue(&pki::admin_subject(), &[], Usage::Client)?;
            let credential = certs::credential_of(&identity.cert_pem)?;
            certs::introduce(&membership.store, &credential)
                .await
                .map_err(|error| ServerError::Refused(error.message))?;
            Ok(witness::Renewed { identity, is_recorded: true })
        }
        None => witness::renew_admin(membership, admin).await,
    }
}

fn is_due(identity: &Identity) -> bool {
    dhow_pki::certificate_info_pem(&identity.cert_pem)
        .is_ok_and(|info| info.renew_after() < now() || !info.is_valid_at(now()))
}

fn render(membership: &Membership, url: &str, admin: &Identity, members: &[Member]) -> String {
    let others: Vec<&Member> =
        members.iter().filter(|member| member.id != membership.member.id && !member.witness).collect();
    let ca = STANDARD.encode(membership.certs.ca_pem());
    let mut servers: Vec<(String, String)> =
        others.iter().map(|member| (format!("dhow-{}", member.name), member.url())).collect();
    let own = (format!("dhow-{}", membership.member.name), url.to_owned());
    servers.insert(if membership.member.witness { servers.len() } else { 0 }, own);
    // The one that clients begin with.
    "dhow".clone_into(&mut servers[0].0);
    let urls: String = servers.iter().map(|(_, url)| format!("        - {url}\n")).collect();
    let mut text = "apiVersion: v1\nkind: Config\nclusters:\n".to_owned();
    for (name, server) in &servers {
        text.push_str(&format!(
            "- name: {name}\n  cluster:\n    server: {server}\n    certificate-authority-data: {ca}\n    \
             extensions:\n    - name: dhow.dev/servers\n      extension:\n        servers:\n{urls}"
        ));
    }
    text.push_str(&format!(
        "users:\n- name: kubernetes-admin\n  user:\n    client-certificate-data: {}\n    client-key-data: {}\ncontexts:\n",
        STANDARD.encode(&admin.cert_pem),
        STANDARD.encode(dhow_pki::sec1_pem(&admin.key_pem).as_ref().unwrap_or(&admin.key_pem)),
    ));
    for (name, _) in &servers {
        text.push_str(&format!("- name: {name}\n  context:\n    cluster: {name}\n    user: kubernetes-admin\n"));
    }
    text.push_str("current-context: dhow\n");
    text
}
