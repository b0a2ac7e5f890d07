//! Reads ClusterTrustBundles, and gets the certificates of Pods from their signers. Keys stay in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dhow_agent::k8s::Pod;
use dhow_agent::volumes::{CertificateRequest, Credential, TrustBundle};
use dhow_api::{Tree, meta};
use dhow_client::{Client, ClientError, resource_path};
use dhow_health::phrase::Phrase;
use dhow_pki::{PodKey, list_certificates};
use dhow_tasks::now;
use dhow_types::{Chain, Time, Uid};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::{Instant, sleep};

pub(crate) const TRUST_BUNDLES: &str = "/apis/certificates.k8s.io/v1/clustertrustbundles";

/// The time for which a Pod's set-up waits for its signers. A later attempt finds a later answer.
const FIRST_WAIT: Duration = Duration::from_secs(2);
const POLL_EVERY: Duration = Duration::from_millis(200);
/// After this time, a renewal that has not succeeded is reported. A certificate lasts at least twice as long.
const OVERDUE_MS: u64 = 5 * 60 * 1000;

/// One certificate of a Pod.
#[derive(Clone, Default)]
struct Slot {
    issued: Option<Issued>,
    /// The path of an unanswered or refused request, and its key. The control node deletes old requests.
    asked: Option<(String, String)>,
    /// Why the last attempt brought no certificate.
    fault: Option<String>,
}

#[derive(Clone)]
struct Issued {
    credential: Credential,
    refresh_at: Time,
}

impl Slot {
    fn is_due(&self) -> bool {
        self.issued.as_ref().is_none_or(|issued| issued.refresh_at <= now())
    }
}

/// The certificates of this node's Pods.
pub(crate) struct Certificates {
    client: Client,
    slots: Mutex<BTreeMap<Uid, BTreeMap<CertificateRequest, Slot>>>,
}

impl Certificates {
    pub(crate) fn new(client: Client) -> Self {
        Self { client, slots: Mutex::default() }
    }

    /// Returns all ClusterTrustBundles by name.
    pub(crate) async fn trust_bundles(&self) -> Result<BTreeMap<String, TrustBundle>, String> {
        let list = self.client.get(TRUST_BUNDLES).await.map_err(failed("listing ClusterTrustBundles"))?;
        let bundle = |tree: &Tree| {
            let listed = list_certificates(meta::text(tree, "spec.trustBundle"))?;
            let bundle = TrustBundle {
                signer: meta::text(tree, "spec.signerName").to_owned(),
                labels: meta::labels(tree).map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
                certificates: listed.into_iter().map(|certificate| certificate.pem).collect(),
            };
            Ok((meta::name(tree).to_owned(), bundle))
        };
        meta::list(&list, "items").iter().map(bundle).collect()
    }

    /// Returns each certificate that a Pod wants, or why it has none.
    pub(crate) async fn of(
        &self,
        uid: &Uid,
        pod: &Pod,
        wishes: BTreeSet<CertificateRequest>,
    ) -> BTreeMap<CertificateRequest, Result<Credential, String>> {
        let mut credentials = BTreeMap::new();
        let deadline = Instant::now() + FIRST_WAIT;
        for wish in wishes {
            let mut slot = self.slots.lock().get(uid).and_then(|slots| slots.get(&wish)).cloned().unwrap_or_default();
            if slot.is_due() {
                slot.fault = self.renew(uid, pod, &wish, &mut slot, deadline).await.err();
            }
            // The old certificate stays until it is renewed, so that the volume's other files can change meanwhile.
            let credential = slot.issued.as_ref().map(|it| it.credential.clone());
            let credential = credential.ok_or_else(|| slot.fault.clone().unwrap_or_default());
            self.slots.lock().entry(uid.clone()).or_default().insert(wish.clone(), slot);
            credentials.insert(wish, credential);
        }
        credentials
    }

    /// Makes a request unless one is open, and looks for its answer.
    async fn renew(
        &self,
        uid: &Uid,
        pod: &Pod,
        wish: &CertificateRequest,
        slot: &mut Slot,
        deadline: Instant,
    ) -> Result<(), String> {
        let (path, key) = match slot.asked.clone() {
            Some(asked) => asked,
            None => slot.asked.insert(self.ask(uid, pod, wish).await?).clone(),
        };
        loop {
            let found = self.client.get(&path).await;
            if found.as_ref().is_err_and(|error| error.is(404)) {
                slot.asked = None;
            }
            let request = found.map_err(failed("reading the PodCertificateRequest"))?;
            let about = format!("{} \"{}\"", Phrase::CertificateRequest, meta::name(&request));
            if let Some(refusal) = ["Denied", "Failed"].into_iter().find_map(|it| meta::condition(&request, it)) {
                let [answer, reason, message] = ["type", "reason", "message"].map(|field| meta::text(refusal, field));
                return Err(format!("{about} is {answer}: {reason}: {message:.1024}"));
            }
            if let Some(refresh_at) = meta::time(&request, "status.beginRefreshAt") {
                let listed = list_certificates(meta::text(&request, "status.certificateChain"))?;
                let chain = listed.into_iter().map(|certificate| certificate.pem).collect();
                *slot = Slot {
                    issued: Some(Issued { credential: Credential { key, chain }, refresh_at }),
                    ..Slot::default()
                };
                return Ok(());
            }
            // One task refreshes the volumes of all Pods, so a renewal does not wait.
            if slot.issued.is_some() || Instant::now() >= deadline {
                return Err(format!(
                    "{about} {}; check that the signer \"{}\" runs",
                    Phrase::SignerSilent,
                    wish.signer
                ));
            }
            sleep(POLL_EVERY).await;
        }
    }

    /// Creates a request, and returns its path and private key.
    async fn ask(&self, uid: &Uid, pod: &Pod, wish: &CertificateRequest) -> Result<(String, String), String> {
        let key = PodKey::generate(&wish.key_type).map_err(|error| Chain(&error).to_string())?;
        let key = key
            .ok_or_else(|| format!("this node {} {} keys; use ECDSAP256", Phrase::UnsupportedKeyType, wish.key_type))?;
        let namespace = pod.metadata.namespace.as_deref();
        let spec = pod.spec.as_ref();
        let node = spec.and_then(|spec| spec.node_name.as_deref());
        let account = spec.and_then(|spec| spec.service_account_name.as_deref());
        let uid_of = async |resource, namespace, name| {
            let object = self.client.get(&resource_path("", "v1", resource, namespace, name)).await;
            object.map(|it| meta::uid(&it).to_owned()).map_err(failed("reading the Pod's Node and ServiceAccount"))
        };
        let request = json!({
            "apiVersion": "certificates.k8s.io/v1",
            "kind": "PodCertificateRequest",
            "metadata": {
                "generateName": format!("{uid}-"),
                "ownerReferences": [{"apiVersion": "v1", "kind": "Pod", "name": pod.metadata.name, "uid": uid.as_str()}],
            },
            "spec": {
                "signerName": wish.signer,
                "podName": pod.metadata.name,
                "podUID": uid.as_str(),
                "serviceAccountName": account,
                "serviceAccountUID": uid_of("serviceaccounts", namespace, account).await?,
                "nodeName": node,
                "nodeUID": uid_of("nodes", None, node).await?,
                "maxExpirationSeconds": wish.max_seconds,
                "stubPKCS10Request": STANDARD.encode(key.request),
                "unverifiedUserAnnotations": wish.annotations,
            },
        });
        let path = |name| resource_path("certificates.k8s.io", "v1", "podcertificaterequests", namespace, name);
        let created = self.client.create(&path(None), &request).await;
        let created = created.map_err(failed("creating a PodCertificateRequest"))?;
        Ok((path(Some(meta::name(&created))), key.pem))
    }

    /// Whether a Pod has a certificate that needs renewal.
    pub(crate) fn is_due(&self, uid: &Uid) -> bool {
        self.slots.lock().get(uid).is_some_and(|slots| slots.values().any(Slot::is_due))
    }

    /// Returns why one of a Pod's certificates is still not renewed, long after it was due.
    pub(crate) fn overdue(&self, uid: &Uid) -> Option<String> {
        let is_overdue = |slot: &&Slot| slot.issued.as_ref().is_some_and(|it| it.refresh_at + OVERDUE_MS <= now());
        let fault = self.slots.lock().get(uid)?.values().filter(is_overdue).find_map(|slot| slot.fault.clone())?;
        Some(format!("The Pod's certificate has not been renewed: {fault}"))
    }

    /// Forgets a Pod's keys.
    pub(crate) fn forget(&self, uid: &Uid) {
        self.slots.lock().remove(uid);
    }
}

fn failed(doing: &'static str) -> impl Fn(ClientError) -> String {
    move |error| format!("{doing}: {}", Chain(&error))
}
