//! The certificates that Ingresses and Gateways serve. A problem never quotes a Secret's key.

use super::gateways;
use crate::findings::Findings;
use crate::report::{Problem, Ref, View};
use crate::snapshot::{Gap, Snapshot, message};
use crate::text::some;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dhow_api::{Tree, meta};
use dhow_health::phrase::Phrase;
use dhow_pki::{Identity, ServerCert, certificate_info_pem, dns_names_of};
use dhow_types::Time;
use std::collections::BTreeSet;

/// A certificate is reported when it has less than this left, and less than a sixth of its life. Automatic renewals
/// begin when a third is left.
const LEFT_MIN_MS: u64 = 14 * 86_400_000;

struct Use<'a> {
    owner: &'a Tree,
    secret: Ref,
    hosts: Vec<&'a str>,
}

impl Snapshot {
    /// Returns the Secrets whose content the diagnosis needs.
    pub fn wanted_certificates(&self) -> BTreeSet<Ref> {
        uses(self).into_iter().map(|one| one.secret).collect()
    }
}

pub(super) fn check(cluster: &Snapshot, found: &mut Findings) {
    for Use { owner, secret, hosts } in uses(cluster) {
        let problem = match cluster.certificates.get(&secret) {
            Some(Ok(secret)) => judge(cluster.now, secret, &hosts),
            // The listener's condition says so.
            Some(Err(Gap::NotFound)) if meta::kind(owner) != "Ingress" => None,
            Some(Err(Gap::NotFound)) | None => Some(
                Problem::error("MissingCertificate", "The certificate is missing")
                    .cause(format!(
                        "Secret `{}` does not exist, so clients get a self-signed certificate.",
                        secret.name
                    ))
                    .next("Create the Secret in this namespace, or correct `secretName`. For ACME, read the events."),
            ),
            Some(Err(gap)) => {
                found.skip("TLS certificates", gap);
                None
            }
        };
        if let Some(problem) = problem {
            let order = cluster
                .warnings_of(owner)
                .into_iter()
                .map(message)
                .find(|text| Phrase::CertificateNotIssued.is_in(text));
            found.add(owner, problem.evidence(order).view(View::Events));
        }
    }
}

fn uses(cluster: &Snapshot) -> Vec<Use<'_>> {
    let mut uses = Vec::new();
    for owner in cluster.all("Ingress") {
        for tls in meta::list(owner, "spec.tls") {
            let secret = Ref::core("Secret", meta::namespace(owner), meta::text(tls, "secretName"));
            uses.push(Use { owner, secret, hosts: meta::list(tls, "hosts").iter().filter_map(Tree::as_str).collect() });
        }
    }
    for owner in cluster.all("Gateway").chain(cluster.all("ListenerSet")) {
        for listener in meta::list(owner, "spec.listeners") {
            let references = meta::list(listener, "tls.certificateRefs");
            let host = listener["hostname"].as_str().filter(|_| references.len() == 1);
            let secrets = references.iter().map(|reference| gateways::target(owner, reference, "Secret"));
            uses.extend(secrets.map(|secret| Use { owner, secret, hosts: Vec::from_iter(host) }));
        }
    }
    uses.retain(|Use { secret, .. }| secret.kind == "Secret" && !secret.name.is_empty());
    uses
}

fn judge(now: Time, secret: &Tree, hosts: &[&str]) -> Option<Problem> {
    let [cert_pem, key_pem] = ["tls.crt", "tls.key"].map(|key| {
        let bytes = secret["data"][key].as_str().and_then(|text| STANDARD.decode(text).ok());
        String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned()
    });
    let identity = Identity { cert_pem, key_pem };
    let name = meta::name(secret);
    let subject = format!("The certificate in Secret `{name}`");
    let Ok(info) = ServerCert::new(&identity).and_then(|_| certificate_info_pem(&identity.cert_pem)) else {
        let problem = Problem::error("InvalidCertificate", "The certificate cannot be used")
            .cause(format!("Secret `{name}` needs a PEM certificate in `tls.crt`, and its key in `tls.key`."));
        return Some(problem.next("Create it again with `kubectl create secret tls`."));
    };
    let names = names_in(&identity.cert_pem).unwrap_or_default();
    let end = info.not_after.to_rfc3339();
    let is_covered = |host: &str| {
        let wildcard = host.split_once('.').map(|(_, parent)| format!("*.{parent}")).unwrap_or_default();
        host.starts_with('*') || names.iter().any(|name| [host, &wildcard].contains(&&*name.to_lowercase()))
    };
    let problem = if info.is_expired(now) {
        Problem::error("CertificateExpired", "The certificate has expired").cause(format!("{subject} expired at {end}"))
    } else if info.not_before > now {
        Problem::error("InvalidCertificate", "The certificate is not valid yet")
            .cause(format!("{subject} is valid from {}", info.not_before.to_rfc3339()))
    } else if let Some(host) = hosts.iter().find(|host| !is_covered(host)) {
        Problem::error("CertificateMismatch", "The certificate is for other hosts")
            .cause(format!("{subject} does not name `{host}`"))
            .evidence(names.first().map(|_| format!("Its names: {}", some(&names))))
    } else if info.not_after.ms_since(now) < LEFT_MIN_MS.min(info.life_ms() / 6) {
        Problem::warning("CertificateExpiring", "The certificate expires soon")
            .cause(format!("{subject} expires at {end}"))
    } else {
        return None;
    };
    Some(problem.next("Put a new certificate into the Secret. For ACME, read the events."))
}

/// Returns the DNS names of the first certificate of a chain.
fn names_in(pem: &str) -> Option<Vec<String>> {
    let encoded = pem.split_once("-----BEGIN CERTIFICATE-----")?.1.split('-').next()?;
    dns_names_of(&STANDARD.decode(encoded.split_whitespace().collect::<String>()).ok()?).ok()
}
