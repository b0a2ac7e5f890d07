//! Joins a new control node to a cluster.
//!
//! The node fetches the cluster's CA, compares it with the hash in its token, and only then sends the token's secret. A
//! member that lost its data may present its old certificate instead. Nothing on disk changes until the cluster has
//! accepted the node.

use crate::error::ServerError;
use crate::membership::admit::ClusterSettings;
use crate::membership::member::{ClusterId, Member, MemberFile};
use crate::membership::rebuild;
use crate::pki::authority::CaRecord;
use crate::pki::{self, IssuedCertificates, StoredKeys};
use bytes::Bytes;
use dhow_api::status::CauseReason;
use dhow_client::{Client, ClientError, Method};
use dhow_gate::authorize::MEMBER_JOIN_PATH;
use dhow_pki::token::{JoinToken, PresetToken};
use dhow_pki::{Ca, Identity};
use dhow_types::Chain;
use serde::Deserialize;
use serde_json::{Value as Tree, json};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::Instant;

#[derive(Clone)]
pub struct Join {
    /// Any of its control nodes, `https://ip:port`.
    pub server: String,
    /// The token that `dhow member add` has printed. Empty for a member that lost its data and still has its
    /// certificate.
    pub token: String,
}

impl std::fmt::Debug for Join {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Join").field("server", &self.server).finish_non_exhaustive()
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct JoinResponse {
    id: u64,
    cluster: String,
    #[serde(default)]
    generation: u64,
    certificate: String,
    ca: String,
    /// The key of a CA that was never rotated. A witness gets none.
    ca_key: Option<String>,
    /// Replaces `ca_key` after a rotation.
    founding_ca: Option<KeyPair>,
    /// Earlier releases send none.
    ca_record: Option<CaRecord>,
    /// The administrator's certificate, which a witness cannot issue. A hardened cluster sends none.
    admin: Option<KeyPair>,
    members: Vec<Member>,
    defaults: Option<String>,
}

#[derive(Deserialize)]
struct KeyPair {
    certificate: String,
    key: String,
}

pub(crate) struct JoiningMember<'a> {
    pub(crate) name: &'a str,
    pub(crate) address: SocketAddr,
    pub(crate) witness: bool,
    /// Further names of its API server. Only a witness asks others for a certificate with them.
    pub(crate) names: &'a [String],
    pub(crate) settings: ClusterSettings,
    /// What it shows if it has no token: it was a member.
    pub(crate) former: Option<FormerIdentity>,
    /// The safe defaults that its options ask for.
    pub(crate) defaults: Option<&'a str>,
}

impl JoiningMember<'_> {
    fn request(&self, key_pem: &str) -> Result<Bytes, ServerError> {
        let mut request = json!(self.settings);
        request["name"] = self.name.into();
        request["address"] = self.address.to_string().into();
        request["csr"] = dhow_pki::csr_for(key_pem, self.name)?.into();
        request["witness"] = self.witness.into();
        request["hardening"] = true.into();
        request["defaults"] = self.defaults.into();
        request["knownDefaults"] = json!(dhow_gate::access::defaults::VERSIONS);
        if self.witness {
            request["names"] = self.names.into();
        }
        Ok(request.to_string().into())
    }
}

/// What is left of a member that lost its data.
pub(crate) struct FormerIdentity {
    pub(crate) ca_pem: String,
    pub(crate) identity: Identity,
}

/// What a cluster is told with a request to join.
enum Credential {
    Token(JoinToken),
    Former(FormerIdentity),
}

/// A member that was taken in.
pub(crate) struct Joined {
    pub(crate) file: MemberFile,
    pub(crate) kept: StoredKeys,
    /// Where what was in the data directory before is now.
    pub(crate) set_aside: Option<PathBuf>,
    pub(crate) defaults: Option<String>,
}

/// Joins, and keeps what a member must have. From then on the data directory is that member's.
pub(crate) async fn join(join: &Join, who: JoiningMember<'_>, dir: &Path) -> Result<Joined, ServerError> {
    let server = join.server.trim_end_matches('/');
    let refused = |why: &str| refusal(server, why);
    let key_pem = dhow_pki::new_key()?;
    let request = who.request(&key_pem)?;
    let witness = who.witness;
    let has_token = !join.token.trim().is_empty();
    // A service keeps the token of its first start, which has long expired when its certificate is needed.
    let as_former = match who.former {
        Some(former) => Some(ask(server, Credential::Former(former), request.clone()).await),
        None => None,
    };
    let (answer, credential) = match as_former {
        Some(asked) if asked.is_ok() || !has_token => asked?,
        None if !has_token => {
            let why = format!(
                "no token: add `--token TOKEN`; run `dhow member add {}` on that server to create one",
                who.name
            );
            return Err(refused(&why));
        }
        failed => {
            let token = match join.token.parse::<PresetToken>() {
                Ok(preset) => dhow_client::pin_preset(server, &preset)
                    .await
                    .map_err(|error| failure(server, &Chain(&error).to_string()))?,
                Err(_) => join.token.parse::<JoinToken>().map_err(|error| refused(&error.to_string()))?,
            };
            // The certificate may work at the next start, unless the cluster has refused it.
            let may_pass = matches!(failed, Some(Err(ServerError::Join { is_permanent: false, .. })));
            ask(server, Credential::Token(token), request).await.map_err(|error| match error {
                ServerError::Join { why, .. } if may_pass => failure(server, &why),
                error => error,
            })?
        }
    };
    let malformed = |error: &dyn std::fmt::Display| failure(server, &format!("invalid response: {error}"));
    let answer: JoinResponse = serde_json::from_value(answer).map_err(|error| malformed(&error))?;
    let is_trusted = match &credential {
        Credential::Token(token) => token.accepts(&answer.ca)?,
        // TLS has verified the server, whose CA may have been renewed or rotated since.
        Credential::Former(_) => true,
    };
    if !is_trusted {
        return Err(failure(server, OTHER_CA));
    }
    let ca = match (&answer.founding_ca, &answer.ca_key) {
        (Some(founding), _) => Ca::load(&founding.certificate, &founding.key)?,
        (None, Some(key)) => Ca::load(&answer.ca, key)?,
        (None, None) if witness => Ca::without_key(&answer.ca)?,
        (None, None) => return Err(malformed(&"the CA's key is missing")),
    };
    let record = answer.ca_record.unwrap_or_else(|| CaRecord::of(&ca));
    let cluster: ClusterId = answer.cluster.parse().map_err(|error: String| malformed(&error))?;
    let me = answer.members.iter().find(|member| member.id == answer.id).cloned();
    let me = me.ok_or_else(|| malformed(&"this member is not listed"))?;
    let identity = Identity { cert_pem: answer.certificate, key_pem: key_pem.clone() };
    let admin = answer.admin.map(|KeyPair { certificate, key }| Identity { cert_pem: certificate, key_pem: key });
    let given = witness.then_some(IssuedCertificates { identity, admin });
    let set_aside = rebuild::set_aside(dir)?;
    let kept = StoredKeys { ca, record, given };
    pki::save(dir, &key_pem, &kept)?;
    let mut file = MemberFile::new(cluster, &me, answer.members);
    file.generation = answer.generation;
    file.save(dir)?;
    Ok(Joined { file, kept, set_aside, defaults: answer.defaults })
}

/// An error that only another token can correct.
fn refusal(server: &str, why: &str) -> ServerError {
    ServerError::Join { server: server.to_owned(), why: why.to_owned(), is_permanent: true }
}

/// An error that the network or the cluster may correct.
fn failure(server: &str, why: &str) -> ServerError {
    ServerError::Join { server: server.to_owned(), why: why.to_owned(), is_permanent: false }
}

const OTHER_CA: &str = "its CA does not match the token: use a token from `dhow member add` on that cluster";

/// How long a cluster without a leader is asked again: an election of a busy machine, and another one.
const PATIENCE: Duration = Duration::from_secs(10);

const REST: Duration = Duration::from_millis(250);

/// Whether the cluster may say something else in a moment. A witness says itself who can be asked instead of it.
fn is_passing(error: &ClientError) -> bool {
    error.is(503) && error.status_object().and_then(CauseReason::of_status) != Some(CauseReason::Witness)
}

/// Asks to be taken in, once it is certain who is asked.
async fn ask(server: &str, credential: Credential, request: Bytes) -> Result<(Tree, Credential), ServerError> {
    let lost = |error: ClientError| failure(server, &Chain(&error).to_string());
    let refused = |why: &str| refusal(server, why);
    let (ca_pem, identity, token) = match &credential {
        Credential::Former(former) => (former.ca_pem.clone(), Some(former.identity.clone()), None),
        Credential::Token(token) => {
            let bundle = dhow_client::bootstrap_get(server, "/cacerts").await.map_err(lost)?;
            let bundle = String::from_utf8(bundle.to_vec()).map_err(|_| failure(server, OTHER_CA))?;
            let ca_pem = token.pinned(&bundle)?.ok_or_else(|| failure(server, OTHER_CA))?;
            (ca_pem, None, Some(token.bearer()))
        }
    };
    let by_token = token.is_some();
    let config = dhow_client::Config {
        server: server.to_owned(),
        others: Vec::new(),
        ca_pem: Some(ca_pem),
        identity,
        token,
        namespace: "default".to_owned(),
    };
    let client = Client::new(config).map_err(lost)?;
    let end = Instant::now() + PATIENCE;
    let answer = loop {
        let body = Some(("application/json", request.clone()));
        match client.json(Method::POST, MEMBER_JOIN_PATH, body).await {
            // The same once more does no harm: whoever is taken in twice takes its own place.
            Err(error) if is_passing(&error) && Instant::now() < end => tokio::time::sleep(REST).await,
            answer => break answer,
        }
    };
    let answer = answer.map_err(|error| match error.status() {
        Some(status) if status.code == 401 && by_token => {
            refused("the token is unknown or has expired: create another with `dhow member add`")
        }
        Some(status) if status.code == 401 => {
            refused("this control node's certificate is no longer valid: join with a token from `dhow member add`")
        }
        Some(status) if status.code == 403 && by_token => {
            refused("the token is for agents: create one for a control node with `dhow member add`")
        }
        _ => lost(error),
    })?;
    Ok((answer, credential))
}
