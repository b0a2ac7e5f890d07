//! External credentials: tokens from OpenID Connect issuers, and a static token file.
//!
//! An issuer's keys are fetched when a token arrives that none of the cached keys has signed.

use crate::access::Access;
use crate::clock::now;
use crate::error::ServerError;
use bytes::Bytes;
use dhow_api::decode::{self, Media, Validation};
use dhow_api::field::{Faults, Path as FieldPath};
use dhow_api::{Tree, meta};
use dhow_gate::User;
use dhow_gate::oidc::{Anonymous, Configuration, Issuer, Jwt, Mapping, Mappings, RequiredClaim};
use dhow_gate::user::RESERVED_PREFIX;
use dhow_http::{Roots, Tls, Transport};
use dhow_pki::{KeySet, TOKEN_ALGORITHMS};
use dhow_tasks::Duties;
use dhow_types::Chain;
use http::Request;
use http::header::ACCEPT;
use http_body_util::Empty;
use parking_lot::{Mutex, RwLock};
use sha2::{Digest, Sha256};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tracing::{info, warn};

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

/// The time between two reads of `--authentication-config`.
const RELOAD_EVERY: Duration = Duration::from_secs(2);

/// The time before a notice about tokens is logged again. A client may repeat a refused request many times a second.
const NOTICE_REST: Duration = Duration::from_secs(60);

/// Maximum characters of a claim in the log. The rest is cut off.
const CLAIM_CHARS_MAX: usize = 200;

/// All whose credentials count.
#[derive(Default)]
pub(crate) struct Issuers {
    /// The path of `--authentication-config`, and its text at the start.
    file: Option<(PathBuf, String)>,
    of_file: RwLock<Vec<Arc<KnownIssuer>>>,
    of_flags: Option<Arc<KnownIssuer>>,
    /// By the hash of the token.
    tokens: HashMap<[u8; 32], User>,
    anonymous: Option<Anonymous>,
    /// The time at which each recent notice was logged, by issuer and text. Both come from the settings, not from tokens.
    notices: Mutex<BTreeMap<(String, String), Instant>>,
}

struct KnownIssuer {
    jwt: Jwt,
    tls: Tls,
    keys: RwLock<Arc<KeySet>>,
    /// When they were last fetched, and held while they are.
    fetched: tokio::sync::Mutex<Option<Instant>>,
}

/// Applies the changes of `--authentication-config`. While the file is invalid, its last valid content stays in force.
pub(crate) async fn follow(access: Arc<Access>) {
    let Some((path, mut applied)) = access.issuers.file.clone() else { return };
    while access.store.background_stop.or(tokio::time::sleep(RELOAD_EVERY)).await.is_some() {
        let file = path.clone();
        let Ok(text) = dhow_tasks::spawn_blocking(move || read_text(&file)).await else { return };
        let reloaded = text.and_then(|text| {
            if text != applied {
                access.issuers.reload(&path, &text)?;
                applied = text;
                info!(path = %path.display(), "reloaded the authentication configuration");
            }
            Ok(())
        });
        let reloaded = reloaded.map_err(|error| Chain(&error).to_string());
        access.store.health.duties.report("reloading the authentication configuration", reloaded);
    }
}

impl Issuers {
    pub(crate) fn open(config: &AuthenticationConfig) -> Result<Issuers, ServerError> {
        let AuthenticationConfig { file, oidc, token_file } = config;
        let mut issuers = Issuers::default();
        if let Some(path) = file {
            let text = read_text(path)?;
            let Configuration { jwt, anonymous, .. } = parse_configuration(path, &text)?;
            issuers.set_issuers_of_file(jwt);
            issuers.anonymous = anonymous;
            issuers.file = Some((path.clone(), text));
        }
        if let Some(oidc) = oidc {
            let ca_file = oidc.ca_file.as_deref().filter(|path| !path.as_os_str().is_empty());
            // It is read again for each request, but a wrong path must stop the start.
            ca_file.map(read_text).transpose()?;
            issuers.of_flags = Some(Arc::new(KnownIssuer::new(from_flags(oidc)?, Roots::file_or_system(ca_file))));
        }
        issuers.tokens = token_file.as_deref().map(read_tokens).transpose()?.unwrap_or_default();
        Ok(issuers)
    }

    /// As in Kubernetes, `anonymous` cannot change. A file that is half written could otherwise lift its restriction.
    fn reload(&self, path: &Path, text: &str) -> Result<(), ServerError> {
        let Configuration { jwt, anonymous, .. } = parse_configuration(path, text)?;
        if anonymous != self.anonymous {
            return Err(setting(path, "`anonymous` has changed, which needs a restart"));
        }
        self.set_issuers_of_file(jwt);
        Ok(())
    }

    /// An issuer that is reached as before keeps its keys, because it may be down now.
    fn set_issuers_of_file(&self, all: Vec<Jwt>) {
        let mut of_file = self.of_file.write();
        let known = |jwt: Jwt| {
            let same = of_file.iter().find(|old| has_same_keys(&old.jwt.issuer, &jwt.issuer));
            let keys = RwLock::new(same.map(|old| old.keys()).unwrap_or_default());
            let roots = Roots::pem_or_system(jwt.issuer.certificate_authority.as_bytes());
            Arc::new(KnownIssuer { keys, ..KnownIssuer::new(jwt, roots) })
        };
        let issuers = all.into_iter().map(known).collect();
        *of_file = issuers;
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
        let unverified = self.unverified_claims(token)?;
        let Some(issuer) = self.of(&unverified) else {
            self.log_refusal("", &unverified, "the token's issuer is not configured");
            return None;
        };
        let url = &issuer.jwt.issuer.url;
        let claims = issuer.verify(token)?;
        let user = issuer.jwt.user(&claims, now()).inspect_err(|why| self.log_refusal(url, &claims, why)).ok()?;
        if issuer.jwt.omits_groups(&claims) && self.is_notice_due(url, "groups") {
            warn!(
                issuer = url,
                user = user.name,
                "a token has no groups because its user has too many: have the issuer send only the groups that are \
                 assigned to the application"
            );
        }
        Some(user)
    }

    /// Fetches the keys of a token's issuer, unless one of those that are known has signed it.
    pub(crate) async fn refresh_keys(&self, token: &str, duties: &Duties) {
        let Some(claims) = self.unverified_claims(token) else { return };
        let Some(issuer) = self.of(&claims).filter(|issuer| issuer.verify(token).is_none()) else { return };
        issuer.fetch(duties).await;
        if issuer.verify(token).is_none() {
            let why = format!("no known key of its issuer has signed it with {}", issuer.jwt.algorithms.join(", "));
            self.log_refusal(&issuer.jwt.issuer.url, &claims, &why);
        }
    }

    /// Returns `None` also if there are no issuers.
    fn unverified_claims(&self, token: &str) -> Option<Tree> {
        if self.of_flags.is_none() && self.of_file.read().is_empty() {
            return None;
        }
        dhow_pki::unverified_claims(token)
    }

    fn of(&self, claims: &Tree) -> Option<Arc<KnownIssuer>> {
        let of_file = self.of_file.read();
        of_file.iter().chain(&self.of_flags).find(|issuer| claims["iss"] == *issuer.jwt.issuer.url).cloned()
    }

    fn log_refusal(&self, issuer: &str, claims: &Tree, why: &str) {
        if self.is_notice_due(issuer, why) {
            let claim = |name: &str| claims[name].to_string().chars().take(CLAIM_CHARS_MAX).collect::<String>();
            warn!(why, iss = %claim("iss"), aud = %claim("aud"), sub = %claim("sub"), "refused a token");
        }
    }

    fn is_notice_due(&self, issuer: &str, text: &str) -> bool {
        let mut notices = self.notices.lock();
        notices.retain(|_, at| at.elapsed() < NOTICE_REST);
        let Entry::Vacant(entry) = notices.entry((issuer.to_owned(), text.to_owned())) else { return false };
        entry.insert(Instant::now());
        true
    }
}

impl KnownIssuer {
    fn new(mut jwt: Jwt, roots: Roots) -> Self {
        if jwt.algorithms.is_empty() {
            jwt.algorithms = TOKEN_ALGORITHMS.map(str::to_owned).to_vec();
        }
        Self { jwt, tls: Tls::new(roots), keys: RwLock::default(), fetched: tokio::sync::Mutex::default() }
    }

    fn keys(&self) -> Arc<KeySet> {
        self.keys.read().clone()
    }

    /// Returns the claims of a token that one of the known keys has signed.
    fn verify(&self, token: &str) -> Option<Tree> {
        self.keys().verify(token, &self.jwt.algorithms)
    }

    async fn fetch(&self, duties: &Duties) {
        let mut fetched = self.fetched.lock().await;
        if fetched.is_some_and(|at| at.elapsed() < FETCH_REST) {
            return;
        }
        let issuer = &self.jwt.issuer;
        let duty = format!("fetching the signing keys of the token issuer {}", issuer.url);
        match tokio::time::timeout(FETCH_MAX, fetch_keys(issuer, &self.tls)).await {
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

fn has_same_keys(a: &Issuer, b: &Issuer) -> bool {
    a.url == b.url && a.discovery_url == b.discovery_url && a.certificate_authority == b.certificate_authority
}

async fn fetch_keys(issuer: &Issuer, tls: &Tls) -> Result<KeySet, String> {
    let document = match issuer.discovery_url.as_str() {
        "" => format!("{}/.well-known/openid-configuration", issuer.url.trim_end_matches('/')),
        url => url.to_owned(),
    };
    let found = fetch(&document, tls).await?;
    let found: Tree = serde_json::from_slice(&found).map_err(|error| format!("`{document}` is not JSON: {error}"))?;
    if found["issuer"] != *issuer.url {
        return Err(format!("`{document}` belongs to a different issuer, {}", found["issuer"]));
    }
    let keys = meta::text(&found, "jwks_uri");
    let text = fetch(keys, tls).await?;
    serde_json::from_slice(&text).map_err(|error| format!("`{keys}` is not a valid key set: {error}"))
}

/// GET over HTTPS.
async fn fetch(url: &str, tls: &Tls) -> Result<Bytes, String> {
    let failed = |error: &dyn std::fmt::Display| format!("fetching `{url}`: {error}");
    let request = Request::get(url).header(ACCEPT, "application/json").body(Empty::<Bytes>::new());
    let request = request.map_err(|error| failed(&error))?;
    let answer = dhow_http::fetch(request, &Transport::Tls(tls.clone()), DOCUMENT_BYTES_MAX).await;
    let answer = answer.map_err(|error| failed(&Chain(&error)))?;
    if answer.status().is_success() { Ok(answer.into_body()) } else { Err(failed(&answer.status())) }
}

fn setting(path: &Path, why: impl Into<String>) -> ServerError {
    ServerError::Setting { path: path.to_owned(), why: why.into() }
}

fn read_text(path: &Path) -> Result<String, ServerError> {
    dhow_files::read_user_text(path).map_err(|source| ServerError::Io { path: path.to_owned(), source })
}

fn check(path: &Path, faults: &Faults) -> Result<(), ServerError> {
    let lines: Vec<String> = faults.iter().map(ToString::to_string).collect();
    if lines.is_empty() { Ok(()) } else { Err(setting(path, lines.join("; "))) }
}

fn parse_configuration(path: &Path, text: &str) -> Result<Configuration, ServerError> {
    let tree = decode::decode(text.as_bytes(), Media::Yaml, None, Validation::Strict);
    let tree = tree.map_err(|error| setting(path, error.message))?.tree;
    let configuration: Configuration =
        serde_json::from_value(tree).map_err(|error| setting(path, error.to_string()))?;
    check(path, &configuration.faults())?;
    Ok(configuration)
}

fn from_flags(config: &OidcConfig) -> Result<Jwt, ServerError> {
    let OidcConfig { issuer_url, client_id, .. } = config;
    let issuer = Issuer {
        url: issuer_url.clone(),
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
    fn a_reload_keeps_known_keys_and_an_invalid_file_changes_nothing() {
        let text = |audience: &str, rest: &str| {
            format!(
                "{{apiVersion: apiserver.config.k8s.io/v1, kind: AuthenticationConfiguration, jwt: [{{\
                 issuer: {{url: 'https://issuer.example', audiences: [{audience}]}}, \
                 claimMappings: {{username: {{claim: sub, prefix: ''}}}}}}]{rest}}}"
            )
        };
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("authentication.yaml");
        std::fs::write(&path, text("old", "")).unwrap();
        let config = AuthenticationConfig { file: Some(path.clone()), ..AuthenticationConfig::default() };
        let issuers = Issuers::open(&config).unwrap();
        let key = dhow_pki::TokenKey::from_pem(&dhow_pki::new_key().unwrap()).unwrap();
        let keys =
            serde_json::json!({"keys": [{"kty": "EC", "crv": "P-256", "x": key.public().x, "y": key.public().y}]});
        *issuers.of_file.read()[0].keys.write() = Arc::new(serde_json::from_value(keys).unwrap());
        let claims =
            serde_json::json!({"iss": "https://issuer.example", "aud": "new", "sub": "jane", "exp": 1_u64 << 36});
        let token = key.sign(&claims).unwrap();
        assert_eq!(issuers.user(&token), None);
        let is_due = issuers.is_notice_due("https://issuer.example", "the token has a different audience");
        assert!(!is_due, "the refusal has been logged");
        for (text, is_applied, is_accepted) in [
            (text("new", ", anonymous: {enabled: false}"), false, false),
            (text("new", ""), true, true),
            (text("", ""), false, true),
            (text("new", "").replace("issuer.example", "other.example"), true, false),
        ] {
            assert_eq!(issuers.reload(&path, &text).is_ok(), is_applied, "{text}");
            assert_eq!(issuers.user(&token).is_some(), is_accepted, "{text}");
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
