//! External credentials: tokens from OpenID Connect issuers, and a static token file.
//!
//! An issuer's keys are fetched when a token arrives that none of the cached keys has signed.

use crate::clock::now;
use crate::error::ServerError;
use bytes::Bytes;
use dhow_api::decode::{self, Media, Validation};
use dhow_api::field::{Faults, Path as FieldPath};
use dhow_api::{Tree, meta};
use dhow_gate::User;
use dhow_gate::oidc::{Anonymous, Configuration, Issuer, Jwt, Mapping, Mappings, RequiredClaim};
use dhow_gate::user::RESERVED_PREFIX;
use dhow_http::Transport;
use dhow_pki::{KeySet, TOKEN_ALGORITHMS};
use dhow_tasks::Duties;
use dhow_types::Chain;
use http::Request;
use http::header::ACCEPT;
use http_body_util::Empty;
use parking_lot::RwLock;
use sha2::{Digest, Sha256};
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tracing::{debug, info};

/// Whose credentials count beside the cluster's own.
#[derive(Clone, Debug, Default)]
pub struct AuthenticationConfig {
    /// A file of `apiserver.config.k8s.io/v1`, `AuthenticationConfiguration`.
    pub file: Option<PathBuf>,
    pub oidc: Option<OidcConfig>,
    /// A file with lines `token,user,uid,"group1,group2"`.
    pub token_file: Option<PathBuf>,
}

/// One issuer, as the flags of an API server describe it. An empty value counts as one that was not given.
#[derive(Clone, Debug, Default)]
pub struct OidcConfig {
    pub issuer_url: String,
    pub client_id: String,
    /// `sub` if nothing is said.
    pub username_claim: Option<String>,
    /// The issuer and `#` if nothing is said, unless the claim is `email`; `-` for none.
    pub username_prefix: Option<String>,
    pub groups_claim: Option<String>,
    pub groups_prefix: Option<String>,
    /// `claim=value`
    pub required_claims: Vec<String>,
    pub ca_file: Option<PathBuf>,
    /// RS256 if nothing is said.
    pub signing_algorithms: Vec<String>,
}

/// Keys are not fetched more often than this, whatever tokens come.
const FETCH_REST: Duration = Duration::from_secs(10);

/// How long an issuer may take to answer.
const FETCH_MAX: Duration = Duration::from_secs(10);

/// Maximum size of a discovery document or key set. A larger one fails the fetch.
const DOCUMENT_BYTES_MAX: usize = 1 << 20;

/// All whose credentials count.
#[derive(Default)]
pub(crate) struct Issuers {
    issuers: Vec<KnownIssuer>,
    /// By the hash of the token.
    tokens: HashMap<[u8; 32], User>,
    anonymous: Option<Anonymous>,
}

struct KnownIssuer {
    jwt: Jwt,
    keys: RwLock<Arc<KeySet>>,
    /// When they were last fetched, and held while they are.
    fetched: tokio::sync::Mutex<Option<Instant>>,
}

impl Issuers {
    pub(crate) fn open(config: &AuthenticationConfig) -> Result<Issuers, ServerError> {
        let AuthenticationConfig { file, oidc, token_file } = config;
        let mut all = Vec::new();
        let mut anonymous = None;
        if let Some(path) = file {
            let configuration = read_configuration(path)?;
            (all, anonymous) = (configuration.jwt, configuration.anonymous);
        }
        if let Some(oidc) = oidc {
            all.push(from_flags(oidc)?);
        }
        let known = |mut jwt: Jwt| {
            if jwt.algorithms.is_empty() {
                jwt.algorithms = TOKEN_ALGORITHMS.map(str::to_owned).to_vec();
            }
            KnownIssuer { jwt, keys: RwLock::default(), fetched: tokio::sync::Mutex::default() }
        };
        let tokens = token_file.as_deref().map(read_tokens).transpose()?.unwrap_or_default();
        Ok(Issuers { issuers: all.into_iter().map(known).collect(), tokens, anonymous })
    }

    /// Whether somebody without a credential may ask for a path.
    pub(crate) fn allows_anonymous(&self, path: &str) -> bool {
        self.anonymous.as_ref().is_none_or(|anonymous| anonymous.allows_path(path))
    }

    /// Whom a token speaks for; `None` if nobody here vouches for it.
    pub(crate) fn user(&self, token: &str) -> Option<User> {
        if let Some(user) = self.tokens.get(&hash(token)) {
            return Some(user.clone());
        }
        let issuer = self.of(token)?;
        let claims: Tree = issuer.keys().verify(token, &issuer.jwt.algorithms)?;
        match issuer.jwt.user(&claims, now()) {
            Ok(user) => Some(user),
            Err(why) => {
                debug!(issuer = issuer.jwt.issuer.url, why, "rejected a token");
                None
            }
        }
    }

    fn of(&self, token: &str) -> Option<&KnownIssuer> {
        if self.issuers.is_empty() {
            return None;
        }
        let claims: Tree = dhow_pki::unverified_claims(token)?;
        self.issuers.iter().find(|issuer| claims["iss"] == *issuer.jwt.issuer.url)
    }

    /// Fetches the keys of a token's issuer, unless one of those that are known has signed it.
    pub(crate) async fn refresh_keys(&self, token: &str, duties: &Duties) {
        let Some(issuer) = self.of(token) else { return };
        if issuer.keys().verify::<Tree>(token, &issuer.jwt.algorithms).is_none() {
            issuer.fetch(duties).await;
        }
    }
}

impl KnownIssuer {
    fn keys(&self) -> Arc<KeySet> {
        self.keys.read().clone()
    }

    async fn fetch(&self, duties: &Duties) {
        let mut fetched = self.fetched.lock().await;
        if fetched.is_some_and(|at| at.elapsed() < FETCH_REST) {
            return;
        }
        let issuer = &self.jwt.issuer;
        let duty = format!("fetching the signing keys of the token issuer {}", issuer.url);
        match tokio::time::timeout(FETCH_MAX, fetch_keys(issuer)).await {
            Ok(Ok(keys)) => {
                info!(issuer = issuer.url, "fetched the signing keys of a token issuer");
                *self.keys.write() = Arc::new(keys);
                duties.clear(&duty);
            }
            Ok(Err(why)) => duties.note_failure(&duty, why),
            Err(_) => duties.note_failure(&duty, "it timed out"),
        }
        *fetched = Some(Instant::now());
    }
}

async fn fetch_keys(issuer: &Issuer) -> Result<KeySet, String> {
    let document = match issuer.discovery_url.as_str() {
        "" => format!("{}/.well-known/openid-configuration", issuer.url.trim_end_matches('/')),
        url => url.to_owned(),
    };
    let found = fetch(&document, &issuer.certificate_authority).await?;
    let found: Tree = serde_json::from_slice(&found).map_err(|error| format!("`{document}` is not JSON: {error}"))?;
    if found["issuer"] != *issuer.url {
        return Err(format!("`{document}` belongs to a different issuer, {}", found["issuer"]));
    }
    let keys = meta::text(&found, "jwks_uri");
    let text = fetch(keys, &issuer.certificate_authority).await?;
    serde_json::from_slice(&text).map_err(|error| format!("`{keys}` is not a valid key set: {error}"))
}

/// GET over HTTPS.
async fn fetch(url: &str, ca_pem: &str) -> Result<Bytes, String> {
    let failed = |error: &dyn std::fmt::Display| format!("fetching `{url}`: {error}");
    let ca_pem = if ca_pem.is_empty() { system_authorities()? } else { ca_pem.to_owned() };
    let tls = dhow_pki::client_config(&ca_pem, None, &["http/1.1"]).map_err(|error| failed(&error))?;
    let request = Request::get(url).header(ACCEPT, "application/json").body(Empty::<Bytes>::new());
    let request = request.map_err(|error| failed(&error))?;
    let answer = dhow_http::fetch(request, &Transport::Tls(Arc::new(tls)), DOCUMENT_BYTES_MAX).await;
    let answer = answer.map_err(|error| failed(&Chain(&error)))?;
    if answer.status().is_success() { Ok(answer.into_body()) } else { Err(failed(&answer.status())) }
}

fn system_authorities() -> Result<String, String> {
    let found = dhow_http::system_roots();
    if found.is_empty() {
        return Err("no system CA certificates found: configure a CA for the issuer".to_owned());
    }
    Ok(found.iter().map(|cert| dhow_pki::certificate_pem(cert)).collect())
}

fn setting(path: &Path, why: impl Into<String>) -> ServerError {
    ServerError::Setting { path: path.to_owned(), why: why.into() }
}

fn read_text(path: &Path) -> Result<String, ServerError> {
    std::fs::read_to_string(path).map_err(|source| ServerError::Io { path: path.to_owned(), source })
}

fn check(path: &Path, faults: &Faults) -> Result<(), ServerError> {
    let lines: Vec<String> = faults.iter().map(ToString::to_string).collect();
    if lines.is_empty() { Ok(()) } else { Err(setting(path, lines.join("; "))) }
}

fn read_configuration(path: &Path) -> Result<Configuration, ServerError> {
    let tree = decode::decode(read_text(path)?.as_bytes(), Media::Yaml, None, Validation::Strict);
    let tree = tree.map_err(|error| setting(path, error.message))?.tree;
    let configuration: Configuration =
        serde_json::from_value(tree).map_err(|error| setting(path, error.to_string()))?;
    check(path, &configuration.faults())?;
    Ok(configuration)
}

fn from_flags(config: &OidcConfig) -> Result<Jwt, ServerError> {
    let OidcConfig { issuer_url, client_id, ca_file, .. } = config;
    let ca_file = ca_file.as_deref().filter(|path| !path.as_os_str().is_empty());
    let issuer = Issuer {
        url: issuer_url.clone(),
        certificate_authority: ca_file.map(read_text).transpose()?.unwrap_or_default(),
        audiences: given(Some(client_id)).map(str::to_owned).into_iter().collect(),
        ..Issuer::default()
    };
    let claim = given(config.username_claim.as_ref()).unwrap_or("sub");
    let prefix = match given(config.username_prefix.as_ref()) {
        Some("-") => String::new(),
        Some(prefix) => prefix.to_owned(),
        None if claim == "email" => String::new(),
        None => format!("{issuer_url}#"),
    };
    let groups = config.groups_claim.as_deref().unwrap_or_default();
    let groups = Mapping::new(groups, config.groups_prefix.as_deref().unwrap_or_default());
    let mappings = Mappings { username: Mapping::new(claim, &prefix), groups, ..Mappings::default() };
    let mut jwt = Jwt::new(issuer, mappings);
    for required in config.required_claims.iter().filter(|required| !required.is_empty()) {
        let Some((claim, value)) = required.split_once('=') else {
            return Err(ServerError::Refused(format!("invalid required claim `{required}`: expected claim=value")));
        };
        jwt.claim_validation_rules.push(RequiredClaim::new(claim, value));
    }
    jwt.algorithms = config.signing_algorithms.iter().filter(|algorithm| !algorithm.is_empty()).cloned().collect();
    if jwt.algorithms.is_empty() {
        jwt.algorithms.push("RS256".to_owned());
    }
    if let Some(other) = jwt.algorithms.iter().find(|algorithm| !TOKEN_ALGORITHMS.contains(&algorithm.as_str())) {
        let known = TOKEN_ALGORITHMS.join(", ");
        return Err(ServerError::Refused(format!("unsupported signing algorithm `{other}`: expected one of {known}")));
    }
    let mut faults = Faults::new();
    jwt.check(&FieldPath::root("oidc"), &mut faults);
    let lines: Vec<String> = faults.iter().map(ToString::to_string).collect();
    if lines.is_empty() { Ok(jwt) } else { Err(ServerError::Refused(lines.join("; "))) }
}

fn given(flag: Option<&String>) -> Option<&str> {
    flag.map(String::as_str).filter(|text| !text.is_empty())
}

fn hash(token: &str) -> [u8; 32] {
    Sha256::digest(token.as_bytes()).into()
}

/// Reads lines `token,user,uid,"group1,group2"`; the groups may be left out.
fn read_tokens(path: &Path) -> Result<HashMap<[u8; 32], User>, ServerError> {
    let mut tokens = HashMap::new();
    for (number, line) in read_text(path)?.lines().enumerate().filter(|(_, line)| !line.trim().is_empty()) {
        let bad = |why: &str| setting(path, format!("line {}: {why}", number + 1));
        let mut fields = line.splitn(4, ',').map(|field| field.trim().trim_matches('"'));
        let (Some(token), Some(name), Some(uid)) = (fields.next(), fields.next(), fields.next()) else {
            return Err(bad("expected at least the fields token, user and uid"));
        };
        if token.is_empty() || name.is_empty() {
            return Err(bad("the token or user is empty"));
        }
        let groups = fields.next().unwrap_or_default().split(',').map(str::trim).filter(|group| !group.is_empty());
        let groups: Vec<String> = groups.map(str::to_owned).collect();
        if [name].into_iter().chain(groups.iter().map(String::as_str)).any(|text| text.starts_with(RESERVED_PREFIX)) {
            return Err(bad("names that start with `dhow:` are reserved for control nodes"));
        }
        let user = User { uid: uid.to_owned(), ..User::authenticated(name, groups) };
        if tokens.insert(hash(token), user).is_some() {
            return Err(bad("duplicate token"));
        }
    }
    Ok(tokens)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn static_tokens_speak_for_who_stands_beside_them() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("tokens.csv");
        std::fs::write(&path, "t1,jane,7,\"dev,ops\"\n\nt2, joe ,8\n").unwrap();
        let config = AuthenticationConfig { token_file: Some(path.clone()), ..AuthenticationConfig::default() };
        let issuers = Issuers::open(&config).unwrap();
        let user = issuers.user("t1").unwrap();
        assert_eq!((user.name.as_str(), user.uid.as_str()), ("jane", "7"));
        assert_eq!(user.groups, ["dev", "ops", "system:authenticated"]);
        assert_eq!(issuers.user("t2").unwrap().name, "joe");
        assert_eq!(issuers.user("t3"), None);
        for (text, want) in [
            ("t1,jane", "line 1: expected at least the fields"),
            ("t1,jane,1\nt1,joe,2", "line 2: duplicate token"),
            ("t1,dhow:control:1,1,dhow:control-nodes", "line 1: names that start"),
        ] {
            std::fs::write(&path, text).unwrap();
            let error = Issuers::open(&config).err().unwrap().to_string();
            assert!(error.contains(want), "{error}");
        }
    }

    #[test]
    fn flags_describe_an_issuer_as_upstreams_do() {
        let config = OidcConfig {
            issuer_url: "https://issuer.example".to_owned(),
            client_id: "kube".to_owned(),
            required_claims: vec!["hd=example.com".to_owned()],
            ..OidcConfig::default()
        };
        let prefix = |config: &OidcConfig| from_flags(config).unwrap().claim_mappings.username.prefix.unwrap();
        assert_eq!(prefix(&config), "https://issuer.example#");
        let with = |claim: &str, prefix: Option<&str>| OidcConfig {
            username_claim: Some(claim.to_owned()),
            username_prefix: prefix.map(str::to_owned),
            ..config.clone()
        };
        assert_eq!(prefix(&with("email", None)), "");
        assert_eq!(prefix(&with("sub", Some("-"))), "");
        let empty = OidcConfig {
            ca_file: Some(PathBuf::new()),
            required_claims: vec![String::new()],
            signing_algorithms: vec![String::new()],
            ..with("", Some(""))
        };
        assert_eq!(prefix(&empty), "https://issuer.example#");
        assert_eq!(from_flags(&empty).unwrap().algorithms, ["RS256"]);
        assert_eq!(prefix(&with("sub", Some("o:"))), "o:");
        for (bad, want) in [
            (OidcConfig { issuer_url: "http://a".to_owned(), ..config.clone() }, "must be https"),
            (OidcConfig { client_id: String::new(), ..config.clone() }, "audiences"),
            (OidcConfig { required_claims: vec!["hd".to_owned()], ..config.clone() }, "claim=value"),
            (OidcConfig { signing_algorithms: vec!["HS256".to_owned()], ..config.clone() }, "HS256"),
        ] {
            let error = from_flags(&bad).err().unwrap().to_string();
            assert!(error.contains(want), "{error}");
        }
    }
}
