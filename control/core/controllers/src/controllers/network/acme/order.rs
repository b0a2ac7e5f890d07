//! A certificate order and its stored state: attempts are recorded in a dedicated Ingress, which also serves the
//! challenge, and the certificate in its Secret.

use crate::conditions::condition;
use crate::views::{ACME_SECRET, resource};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dhow_api::{Tree, meta};
use dhow_net_types::Proto;
use dhow_routes::{HostPorts, INGRESS_PORTS, challenge_backend};
use dhow_state::Key;
use dhow_types::{Backoff, Time};
use serde_json::json;
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

/// On the Ingress of an attempt: the number of consecutive attempts, including this one.
const ATTEMPT: &str = "dhow.dev/acme-attempt";
/// When the next one may begin.
const NEXT: &str = "dhow.dev/acme-next-attempt";
/// Why this one has failed.
const ERROR: &str = "dhow.dev/acme-error";

/// On the Secret: the directory of the authority that issued the certificate.
const DIRECTORY: &str = "dhow.dev/acme-directory";
/// The hosts that it was ordered for.
const HOSTS: &str = "dhow.dev/acme-hosts";
/// When the next one is ordered.
const RENEW: &str = "dhow.dev/acme-renew-after";
/// The hash of the certificate: another one was put there by hand.
const HASH: &str = "dhow.dev/acme-certificate-hash";

/// Where authorities look for their answers.
const WELL_KNOWN: &str = "/.well-known/acme-challenge/";
/// What is told of an attempt that was neither a success nor a failure.
const CUT_SHORT: &str = "the control node stopped during the attempt";

/// Delay after failed attempts. Let's Encrypt allows five failures per host and hour; this causes at most four.
const BACKOFF: Backoff = Backoff::from_ms(5 * 60 * 1000, 32 * 3600 * 1000);

/// The delay after `attempt` consecutive attempts.
fn backoff_ms(attempt: u32) -> u64 {
    BACKOFF.delay_ms(attempt.saturating_sub(1))
}

/// A certificate that an ACME authority is to issue.
#[derive(Clone, Debug)]
pub struct CertificateOrder {
    pub namespace: Arc<str>,
    /// The Secret for it.
    pub secret: Arc<str>,
    pub hosts: BTreeSet<String>,
    /// The directory of the authority.
    pub directory: String,
    /// On the Ingress of an attempt: the number of consecutive attempts, including this one.
    pub(super) attempt: u32,
    /// When it was decided.
    pub(super) at: Time,
    /// The class of the Ingress that answers the authority.
    pub(super) class: String,
    /// The reference to the object that asks.
    pub(super) owner: Tree,
}

/// What an authority looks for at a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChallengeAnswer {
    pub host: String,
    pub token: String,
    pub text: String,
}

/// How far an attempt has come.
#[derive(Clone, Copy, Debug)]
pub enum Progress<'a> {
    /// The authority has heard nothing yet.
    Begun,
    /// The authority asks the hosts.
    Answering(&'a [ChallengeAnswer]),
    /// The certificate is in its Secret.
    Done,
    /// There is none. The authority may have said when it can be asked again.
    Failed { why: &'a str, not_before: Option<Time> },
}

/// A certificate with its key, in PEM.
#[derive(Clone, Copy, Debug)]
pub struct IssuedCertificate<'a> {
    pub chain: &'a str,
    pub key: &'a str,
    pub life_ms: u64,
    /// When it came, by our clock. The authority's does not count: if it were behind, there would be one order after the
    /// other.
    pub at: Time,
}

/// The key of the Ingress that stands for the attempts to fill a Secret.
pub(crate) fn attempts_key(namespace: &Arc<str>, secret: &str) -> Key {
    Key::new(resource::INGRESSES, Arc::clone(namespace), format!("{secret}-acme"))
}

impl CertificateOrder {
    /// The key of the Ingress that stands for its attempts.
    pub(crate) fn key(&self) -> Key {
        attempts_key(&self.namespace, &self.secret)
    }

    /// The Ingress that says how far the attempt has come.
    pub fn record(&self, progress: Progress<'_>) -> Tree {
        let (answers, error, not_before) = match progress {
            Progress::Begun => (&[][..], CUT_SHORT, None),
            Progress::Answering(answers) => (answers, CUT_SHORT, None),
            Progress::Done => (&[][..], "", None),
            Progress::Failed { why, not_before } => (&[][..], why, not_before),
        };
        let next = (self.at + backoff_ms(self.attempt)).max(not_before.unwrap_or_default());
        let rule = |host: &String| {
            let path = |answer: &ChallengeAnswer| {
                let path = format!("{WELL_KNOWN}{}", answer.token);
                json!({"path": path, "pathType": "Exact", "backend": challenge_backend(&answer.text)})
            };
            let paths: Vec<Tree> = answers.iter().filter(|answer| answer.host == *host).map(path).collect();
            if paths.is_empty() { json!({"host": host}) } else { json!({"host": host, "http": {"paths": paths}}) }
        };
        json!({
            "apiVersion": "networking.k8s.io/v1",
            "kind": "Ingress",
            "metadata": {
                "name": &*self.key().name,
                "namespace": &*self.namespace,
                "annotations": {
                    ACME_SECRET: &*self.secret,
                    ATTEMPT: self.attempt.to_string(),
                    NEXT: next.to_rfc3339(),
                    ERROR: error,
                },
                "ownerReferences": [self.owner],
            },
            "spec": {
                "ingressClassName": self.class,
                "rules": self.hosts.iter().map(rule).collect::<Vec<_>>(),
            },
        })
    }

    /// The Secret with the certificate in it; `None` if what is there is not ours to change.
    pub fn fill(&self, found: Option<Tree>, issued: IssuedCertificate<'_>) -> Option<Tree> {
        let mut secret = match found {
            Some(found) => Certified::read(&found).map(|_| found)?,
            None => json!({"apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls",
                "metadata": {"name": &*self.secret, "namespace": &*self.namespace}}),
        };
        secret["data"]["tls.crt"] = STANDARD.encode(issued.chain).into();
        secret["data"]["tls.key"] = STANDARD.encode(issued.key).into();
        let hosts: Vec<&str> = self.hosts.iter().map(String::as_str).collect();
        let hash = certificate_hash(&secret);
        for (name, value) in [
            (DIRECTORY, self.directory.as_str()),
            (HOSTS, &hosts.join(",")),
            (RENEW, &(issued.at + issued.life_ms / 3 * 2).to_rfc3339()),
            (HASH, &hash),
        ] {
            meta::set_annotation(&mut secret, name, value);
        }
        Some(secret)
    }
}

/// The period in which an authority advises to renew a certificate (RFC 9773).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RenewalWindow {
    pub start: Time,
    pub end: Time,
}

/// Returns the certificate chain in a Secret, if this authority has issued it and its renewal is not due yet.
pub fn chain_before_renewal(secret: &Tree, directory: &str, now: Time) -> Option<String> {
    Certified::read(secret).filter(|certified| certified.directory == directory && now < certified.renew)?;
    String::from_utf8(STANDARD.decode(secret["data"]["tls.crt"].as_str()?).ok()?).ok()
}

/// Returns the Secret with its renewal moved into the window, or `None` if that needs no change. A renewal is never
/// postponed.
pub fn advance_renewal(secret: &Tree, window: RenewalWindow) -> Option<Tree> {
    Certified::read(secret).filter(|certified| window.start < window.end && window.end < certified.renew)?;
    // The hash spreads the renewals of many certificates over the window.
    let hash = u64::from_str_radix(&certificate_hash(secret)[..16], 16).unwrap_or_default();
    let renew = window.start + hash % window.end.ms_since(window.start);
    let mut secret = secret.clone();
    meta::set_annotation(&mut secret, RENEW, &renew.to_rfc3339());
    Some(secret)
}

fn certificate_hash(secret: &Tree) -> String {
    let text = secret["data"]["tls.crt"].as_str().unwrap_or_default();
    hex::encode(&Sha256::digest(text)[..16])
}

/// What a Secret says of the certificate in it.
#[derive(Debug)]
pub(super) struct Certified {
    directory: String,
    hosts: BTreeSet<String>,
    pub(super) renew: Time,
}

impl Certified {
    /// `None` if the certificate was put there by somebody else.
    pub(super) fn read(secret: &Tree) -> Option<Self> {
        let said = |name| meta::annotation(secret, name);
        if said(HASH) != Some(&certificate_hash(secret)) {
            return None;
        }
        Some(Self {
            directory: said(DIRECTORY)?.to_owned(),
            hosts: said(HOSTS)?.split(',').map(str::to_owned).collect(),
            renew: said(RENEW).and_then(|at| Time::parse(at).ok()).unwrap_or_default(),
        })
    }

    /// Whether it is from this authority and good for these hosts. That it is good for more does no harm until it is
    /// renewed.
    pub(super) fn is_for(&self, hosts: &BTreeSet<String>, directory: &str) -> bool {
        self.directory == directory && hosts.is_subset(&self.hosts)
    }
}

/// The last attempt to get a certificate, as its Ingress has it.
#[derive(Debug)]
pub(super) struct Attempt {
    pub(super) number: u32,
    pub(super) next: Time,
    pub(super) error: String,
    hosts: BTreeSet<String>,
}

impl Attempt {
    /// `None` if the Ingress is somebody else's.
    pub(super) fn read(ingress: &Tree) -> Option<Self> {
        let said = |name| meta::annotation(ingress, name);
        said(ACME_SECRET)?;
        Some(Self {
            number: said(ATTEMPT).and_then(|number| number.parse().ok()).unwrap_or(1),
            next: said(NEXT).and_then(|at| Time::parse(at).ok()).unwrap_or_default(),
            error: said(ERROR).unwrap_or_default().to_owned(),
            hosts: meta::list(ingress, "spec.rules").iter().map(|rule| meta::text(rule, "host").to_owned()).collect(),
        })
    }

    /// Whether it was for these hosts. If not, its failure says nothing.
    pub(super) fn is_for(&self, hosts: &BTreeSet<String>) -> bool {
        self.hosts == *hosts
    }
}

/// Where a node answers authorities: at the port that stands for 80. `None` if it does not now.
pub fn challenge_address(node: &Tree) -> Option<SocketAddr> {
    let is_ready = condition(node, "Ready").is_some_and(|ready| meta::text(ready, "status") == "True");
    let ports = HostPorts::parse(meta::annotation(node, INGRESS_PORTS).filter(|_| is_ready)?);
    let port = ports.get(80, Proto::Tcp).filter(|port| *port != 0)?;
    let mut addresses = meta::list(node, "status.addresses").iter();
    let own = addresses.find(|address| meta::text(address, "type") == "InternalIP")?;
    Some(SocketAddr::new(meta::text(own, "address").parse().ok()?, port))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::views::secret_of_attempts;

    fn order(attempt: u32) -> CertificateOrder {
        CertificateOrder {
            namespace: "a".into(),
            secret: "web".into(),
            hosts: ["a.test", "b.test"].map(str::to_owned).into(),
            directory: "https://ca.test/directory".to_owned(),
            attempt,
            at: Time::from_secs(1_780_000_000),
            class: "dhow".to_owned(),
            owner: json!({}),
        }
    }

    #[test]
    fn attempts_become_rare_and_few_fit_in_an_hour() {
        let minutes: Vec<u64> = (1..12).map(|attempt| backoff_ms(attempt) / 60_000).collect();
        assert_eq!(minutes, [5, 10, 20, 40, 80, 160, 320, 640, 1280, 1920, 1920]);
        assert_eq!(backoff_ms(u32::MAX), 32 * 3600 * 1000);
    }

    #[test]
    fn an_attempt_is_read_as_it_was_written() {
        let order = order(2);
        let answers = [ChallengeAnswer { host: "b.test".into(), token: "t".into(), text: "t.x".into() }];
        let later = order.at + 7 * 24 * 3600 * 1000;
        for (progress, error, next, paths) in [
            (Progress::Begun, CUT_SHORT, order.at + 600_000, 0),
            (Progress::Answering(&answers), CUT_SHORT, order.at + 600_000, 1),
            (Progress::Done, "", order.at + 600_000, 0),
            (Progress::Failed { why: "no", not_before: None }, "no", order.at + 600_000, 0),
            (Progress::Failed { why: "no", not_before: Some(order.at) }, "no", order.at + 600_000, 0),
            (Progress::Failed { why: "no", not_before: Some(later) }, "no", later, 0),
        ] {
            let tree = order.record(progress);
            let attempt = Attempt::read(&tree).unwrap();
            assert_eq!((attempt.number, attempt.error.as_str(), attempt.next), (2, error, next), "{progress:?}");
            assert!(attempt.is_for(&order.hosts) && !attempt.is_for(&["a.test".to_owned()].into()));
            assert_eq!(secret_of_attempts(&tree), Some("web"));
            let all = meta::list(&tree, "spec.rules").iter().flat_map(|rule| meta::list(rule, "http.paths"));
            let all: Vec<&str> = all.map(|path| meta::text(path, "path")).collect();
            assert_eq!(all, ["/.well-known/acme-challenge/t"][..paths], "{progress:?}");
        }
        assert!(Attempt::read(&json!({"metadata": {"name": "web-acme"}})).is_none());
    }

    #[test]
    fn a_node_answers_where_it_listens_for_ingresses() {
        let node = |ready: &str, ports: &str| {
            json!({"metadata": {"annotations": {INGRESS_PORTS: ports}}, "status": {
                "conditions": [{"type": "Ready", "status": ready}],
                "addresses": [{"type": "ExternalIP", "address": "192.0.2.9"}, {"type": "InternalIP", "address": "192.0.2.1"}]}})
        };
        for (node, expected) in [
            (node("True", "80=8080,443=8443"), Some("192.0.2.1:8080")),
            (node("True", "80=0,443=8443"), None),
            (node("Unknown", "80=80"), None),
            (json!({}), None),
        ] {
            assert_eq!(challenge_address(&node), expected.map(|address| address.parse().unwrap()), "{node}");
        }
    }

    #[test]
    fn an_authority_can_advance_a_renewal_but_not_postpone_it() {
        let order = order(1);
        let at = |seconds: u64| order.at + seconds * 1000;
        let issued = IssuedCertificate { chain: "chain", key: "key", life_ms: 90_000, at: order.at };
        let secret = order.fill(None, issued).unwrap();
        for (start, end, is_moved) in
            [(10, 20, true), (50, 70, false), (70, 80, false), (20, 20, false), (20, 10, false)]
        {
            let window = RenewalWindow { start: at(start), end: at(end) };
            let moved = advance_renewal(&secret, window);
            assert_eq!(moved.is_some(), is_moved, "{window:?}");
            if let Some(moved) = moved {
                assert!((window.start..window.end).contains(&Certified::read(&moved).unwrap().renew));
                assert_eq!(advance_renewal(&moved, window), None);
            }
        }
        assert_eq!(chain_before_renewal(&secret, &order.directory, at(59)).as_deref(), Some("chain"));
        assert_eq!(chain_before_renewal(&secret, &order.directory, at(60)), None);
        assert_eq!(chain_before_renewal(&secret, "https://other.test/directory", at(0)), None);
    }

    #[test]
    fn only_secrets_with_our_own_certificate_are_changed() {
        let order = order(1);
        let issued = |chain| IssuedCertificate { chain, key: "key", life_ms: 3_000, at: order.at };
        let mut first = order.fill(None, issued("one")).unwrap();
        meta::set_label(&mut first, "by", "user");
        let known = Certified::read(&first).unwrap();
        assert_eq!(known.renew, order.at + 2_000);
        for (hosts, directory, good) in [
            (&["a.test", "b.test"][..], &*order.directory, true),
            (&["a.test"], &order.directory, true),
            (&["a.test", "c.test"], &order.directory, false),
            (&["a.test"], "https://other.test/directory", false),
        ] {
            let hosts = hosts.iter().map(|host| (*host).to_owned()).collect();
            assert_eq!(known.is_for(&hosts, directory), good, "{hosts:?} {directory}");
        }
        let second = order.fill(Some(first.clone()), issued("two")).unwrap();
        assert_eq!((meta::label(&second, "by"), &second["data"]["tls.crt"]), (Some("user"), &json!("dHdv")));
        let mut by_hand = second;
        by_hand["data"]["tls.crt"] = "b3duCg==".into();
        assert!(order.fill(Some(by_hand), issued("three")).is_none());
        assert!(order.fill(Some(json!({"data": {"tls.crt": "b3duCg=="}})), issued("three")).is_none());
    }
}
