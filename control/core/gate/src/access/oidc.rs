//! Maps OpenID Connect tokens to users, and configures anonymous access.

use super::user::{RESERVED_PREFIX, User};
use dhow_api::field::{Fault, Faults, Path};
use dhow_api::{Tree, meta};
use dhow_types::Time;
use serde::Deserialize;
use std::collections::BTreeMap;

/// `apiserver.config.k8s.io`, `AuthenticationConfiguration`.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Configuration {
    api_version: String,
    kind: String,
    #[serde(default)]
    pub jwt: Vec<Jwt>,
    /// Everybody, if nothing is said.
    pub anonymous: Option<Anonymous>,
}

/// Who is let in without a credential.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Anonymous {
    enabled: bool,
    #[serde(default)]
    conditions: Vec<Condition>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
struct Condition {
    path: String,
}

impl Anonymous {
    pub fn allows_path(&self, path: &str) -> bool {
        self.enabled && (self.conditions.is_empty() || self.conditions.iter().any(|condition| condition.path == path))
    }
}

/// An issuer, and whom its tokens speak for.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Jwt {
    pub issuer: Issuer,
    #[serde(default)]
    pub claim_validation_rules: Vec<RequiredClaim>,
    pub claim_mappings: Mappings,
    #[serde(default)]
    user_validation_rules: Vec<Tree>,
    /// Only flags can say it: which algorithms count. All that are understood, if nothing is said.
    #[serde(skip)]
    pub algorithms: Vec<String>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Issuer {
    pub url: String,
    /// Where the issuer's document lies, if not below its URL.
    #[serde(default, rename = "discoveryURL")]
    pub discovery_url: String,
    /// PEM; the system's authorities if it is empty.
    #[serde(default)]
    pub certificate_authority: String,
    #[serde(default)]
    pub audiences: Vec<String>,
    #[serde(default)]
    pub audience_match_policy: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RequiredClaim {
    #[serde(default)]
    pub claim: String,
    #[serde(default)]
    pub required_value: String,
    #[serde(default)]
    expression: String,
    #[serde(default, rename = "message")]
    _message: String,
}

impl RequiredClaim {
    pub fn new(claim: &str, required_value: &str) -> RequiredClaim {
        RequiredClaim { claim: claim.to_owned(), required_value: required_value.to_owned(), ..Default::default() }
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Mappings {
    pub username: Mapping,
    #[serde(default)]
    pub groups: Mapping,
    #[serde(default)]
    pub uid: Mapping,
    #[serde(default)]
    pub extra: Vec<Tree>,
}

/// Which claim it is, and what is put before it.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Mapping {
    #[serde(default)]
    pub claim: String,
    pub prefix: Option<String>,
    #[serde(default)]
    expression: String,
}

impl Mapping {
    pub fn new(claim: &str, prefix: &str) -> Mapping {
        Mapping { claim: claim.to_owned(), prefix: Some(prefix.to_owned()), expression: String::new() }
    }
}

const NO_CEL: &str = "expressions are not supported: specify a claim";

impl Configuration {
    /// Finds what is wrong with a configuration.
    pub fn faults(&self) -> Faults {
        let mut faults = Faults::new();
        let is_known =
            matches!(self.api_version.as_str(), "apiserver.config.k8s.io/v1" | "apiserver.config.k8s.io/v1beta1");
        if !is_known || self.kind != "AuthenticationConfiguration" {
            let found = format!("{}, Kind={}", self.api_version, self.kind);
            let words = "must be apiserver.config.k8s.io/v1, Kind=AuthenticationConfiguration";
            faults.push(Fault::invalid("apiVersion", found, words));
        }
        let path = Path::root("jwt");
        for (i, jwt) in self.jwt.iter().enumerate() {
            let path = path.index(i);
            jwt.check(&path, &mut faults);
            if self.jwt[..i].iter().any(|other| other.issuer.url == jwt.issuer.url) {
                faults.push(Fault::duplicate(path.field("issuer.url"), jwt.issuer.url.as_str()));
            }
        }
        faults
    }
}

impl Jwt {
    /// The tokens of an issuer for these audiences, as flags say it.
    pub fn new(issuer: Issuer, claim_mappings: Mappings) -> Jwt {
        let claim_validation_rules = Vec::new();
        let user_validation_rules = Vec::new();
        Jwt { issuer, claim_validation_rules, claim_mappings, user_validation_rules, algorithms: Vec::new() }
    }

    /// Finds what is wrong with it.
    pub fn check(&self, path: &Path<'_>, faults: &mut Faults) {
        let Jwt { issuer, claim_mappings: Mappings { username, groups, uid, extra }, .. } = self;
        for (field, url) in [("issuer.url", &issuer.url), ("issuer.discoveryURL", &issuer.discovery_url)] {
            let is_there = field == "issuer.url" || !url.is_empty();
            if is_there && !url.starts_with("https://") {
                faults.push(Fault::invalid(path.field(field), url.as_str(), "URL scheme must be https"));
            }
        }
        if issuer.audiences.is_empty() {
            faults.push(Fault::required(
                path.field("issuer.audiences"),
                "at least one jwt[*].issuer.audiences is required",
            ));
        }
        if issuer.audiences.len() > 1 && issuer.audience_match_policy != "MatchAny" {
            let words = "audienceMatchPolicy must be set to MatchAny when multiple audiences are specified";
            faults.push(Fault::invalid(
                path.field("issuer.audienceMatchPolicy"),
                issuer.audience_match_policy.as_str(),
                words,
            ));
        }
        for (i, rule) in self.claim_validation_rules.iter().enumerate() {
            let rules = path.field("claimValidationRules");
            if !rule.expression.is_empty() {
                faults.push(Fault::forbidden(rules.index(i).field("expression"), NO_CEL));
            } else if rule.claim.is_empty() {
                faults.push(Fault::required(rules.index(i).field("claim"), ""));
            }
        }
        if !self.user_validation_rules.is_empty() {
            faults.push(Fault::forbidden(path.field("userValidationRules"), NO_CEL));
        }
        let path = path.field("claimMappings");
        if !extra.is_empty() {
            faults.push(Fault::forbidden(path.field("extra"), NO_CEL));
        }
        for (field, mapping, is_prefixed) in
            [("username", username, true), ("groups", groups, true), ("uid", uid, false)]
        {
            let path = path.field(field);
            if !mapping.expression.is_empty() {
                faults.push(Fault::forbidden(path.field("expression"), NO_CEL));
            } else if mapping.claim.is_empty() && field == "username" {
                faults.push(Fault::required(path.field("claim"), "claim or expression is required"));
            } else if !mapping.claim.is_empty() && mapping.prefix.is_none() && is_prefixed {
                let words =
                    "prefix is required when claim is set. It can be set to an empty string to disable prefixing";
                faults.push(Fault::required(path.field("prefix"), words));
            }
        }
    }

    /// Returns whether the issuer has left the user's groups out of a token. Microsoft Entra does that for a user with
    /// too many groups, and adds one of these markers instead.
    pub fn omits_groups(&self, claims: &Tree) -> bool {
        let claim = self.claim_mappings.groups.claim.as_str();
        let is_marked = !claims["_claim_names"][claim].is_null() || (claim == "groups" && claims["hasgroups"] == true);
        is_marked && claims[claim].is_null()
    }

    /// Whom a token speaks for, the signature of which has been checked.
    pub fn user(&self, claims: &Tree, now: Time) -> Result<User, String> {
        let time = |claim: &str| claims[claim].as_f64().map(|seconds| Time::from_secs(seconds as i64));
        if claims["iss"] != *self.issuer.url {
            return Err("the token has a different issuer".to_owned());
        }
        if !texts(&claims["aud"]).any(|audience| self.issuer.audiences.iter().any(|own| own == audience)) {
            return Err("the token has a different audience".to_owned());
        }
        if time("exp").is_none_or(|end| end <= now) {
            return Err("the token has expired".to_owned());
        }
        if time("nbf").is_some_and(|begin| begin > now + CLOCK_SKEW_MS) {
            return Err("the token is not valid yet".to_owned());
        }
        for RequiredClaim { claim, required_value, .. } in &self.claim_validation_rules {
            if claims[claim.as_str()] != **required_value {
                return Err(format!("claim {claim} is not {required_value}"));
            }
        }
        let Mappings { username, groups, uid, .. } = &self.claim_mappings;
        let name = claims[username.claim.as_str()].as_str().filter(|name| !name.is_empty());
        let name = name.ok_or_else(|| format!("the token has no claim {}", username.claim))?;
        if username.claim == "email" && !matches!(claims.get("email_verified"), None | Some(Tree::Bool(true))) {
            return Err("the email is not verified".to_owned());
        }
        let prefixed =
            |mapping: &Mapping, text: &str| format!("{}{text}", mapping.prefix.as_deref().unwrap_or_default());
        let of = |mapping: &Mapping| claims.get(mapping.claim.as_str()).filter(|_| !mapping.claim.is_empty());
        if !of(groups).is_none_or(is_texts) {
            return Err(format!("claim {} is neither a string nor a list of strings", groups.claim));
        }
        let member_of = of(groups).into_iter().flat_map(texts).map(|group| prefixed(groups, group)).collect::<Vec<_>>();
        let name = prefixed(username, name);
        // Control nodes are known by their certificates alone.
        if [&name].into_iter().chain(&member_of).any(|text| text.starts_with(RESERVED_PREFIX)) {
            return Err(format!("names that begin with {RESERVED_PREFIX} are reserved for certificates"));
        }
        let uid = match of(uid).and_then(Tree::as_str) {
            None if !uid.claim.is_empty() => return Err(format!("the token has no claim {}", uid.claim)),
            found => found.unwrap_or_default().to_owned(),
        };
        let extra = match meta::text(claims, "jti") {
            "" => BTreeMap::new(),
            id => {
                BTreeMap::from([("authentication.kubernetes.io/credential-id".to_owned(), vec![format!("JTI={id}")])])
            }
        };
        Ok(User { uid, extra, ..User::authenticated(name, member_of) })
    }
}

/// How far the clock of an issuer may be ahead.
const CLOCK_SKEW_MS: u64 = 60 * 1000;

/// Whether a value is null, a string, or a list of strings.
fn is_texts(value: &Tree) -> bool {
    value.is_null() || value.is_string() || value.as_array().is_some_and(|list| list.iter().all(Tree::is_string))
}

/// A text, or a list of them.
fn texts(value: &Tree) -> impl Iterator<Item = &str> {
    let list = value.as_array().map(Vec::as_slice).unwrap_or_default();
    value.as_str().into_iter().chain(list.iter().filter_map(Tree::as_str))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const NOW: Time = Time::from_secs(1_780_000_000);

    fn configuration(jwt: Tree) -> Configuration {
        let tree =
            json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration", "jwt": [jwt]});
        serde_json::from_value(tree).unwrap()
    }

    #[test]
    fn claims_say_whom_a_token_speaks_for() {
        let configuration = configuration(json!({
            "issuer": {"url": "https://issuer.example", "audiences": ["kube", "other"], "audienceMatchPolicy": "MatchAny"},
            "claimValidationRules": [{"claim": "hd", "requiredValue": "example.com"}],
            "claimMappings": {"username": {"claim": "email", "prefix": "oidc:"}, "groups": {"claim": "roles", "prefix": ""},
                "uid": {"claim": "sub"}},
        }));
        assert!(configuration.faults().is_empty(), "{:?}", configuration.faults());
        let good = json!({"iss": "https://issuer.example", "aud": ["kube"], "exp": 1_780_000_001, "hd": "example.com",
            "email": "jane@example.com", "roles": ["dev", "ops"], "sub": "7", "jti": "j"});
        let user = configuration.jwt[0].user(&good, NOW).unwrap();
        assert_eq!((user.name.as_str(), user.uid.as_str()), ("oidc:jane@example.com", "7"));
        assert_eq!(user.groups, ["dev", "ops", "system:authenticated"]);
        for (claim, value, want) in [
            ("iss", json!("https://issuer.example/"), Err("the token has a different issuer")),
            ("aud", json!("kube"), Ok(())),
            ("aud", json!("kub"), Err("the token has a different audience")),
            ("exp", json!(1_780_000_000), Err("the token has expired")),
            ("exp", json!(null), Err("the token has expired")),
            ("nbf", json!(1_780_000_061), Err("the token is not valid yet")),
            ("nbf", json!(1_780_000_059), Ok(())),
            ("hd", json!("example.org"), Err("claim hd is not example.com")),
            ("email", json!(["a"]), Err("the token has no claim email")),
            ("email_verified", json!(false), Err("the email is not verified")),
            ("email_verified", json!(true), Ok(())),
            ("roles", json!("dev"), Ok(())),
            ("roles", json!(null), Ok(())),
            ("roles", json!(42), Err("claim roles is neither a string nor a list of strings")),
            ("roles", json!(["dev", 42]), Err("claim roles is neither a string nor a list of strings")),
            ("sub", json!(null), Err("the token has no claim sub")),
            ("sub", json!(7), Err("the token has no claim sub")),
            ("roles", json!("dhow:control-nodes"), Err("names that begin with dhow: are reserved for certificates")),
        ] {
            let mut claims = good.clone();
            claims[claim] = value.clone();
            let found = configuration.jwt[0].user(&claims, NOW).map(drop);
            assert_eq!(found, want.map_err(str::to_owned), "{claim}: {value}");
        }
    }

    #[test]
    fn a_marker_for_too_many_groups_is_noticed() {
        for (claim, claims, want) in [
            ("groups", json!({"_claim_names": {"groups": "src1"}}), true),
            ("groups", json!({"hasgroups": true}), true),
            ("groups", json!({"hasgroups": true, "groups": ["dev"]}), false),
            ("groups", json!({}), false),
            ("roles", json!({"_claim_names": {"groups": "src1"}, "hasgroups": true}), false),
        ] {
            let jwt = Jwt::new(Issuer::default(), Mappings { groups: Mapping::new(claim, ""), ..Mappings::default() });
            assert_eq!(jwt.omits_groups(&claims), want, "{claim}: {claims}");
        }
    }

    #[test]
    fn a_configuration_that_cannot_be_obeyed_is_refused() {
        let bad = configuration(json!({
            "issuer": {"url": "http://issuer.example"},
            "claimValidationRules": [{"expression": "claims.a == 'b'"}],
            "claimMappings": {"username": {"expression": "claims.sub"}, "groups": {"claim": "g"}},
            "userValidationRules": [{"expression": "true"}],
        }));
        let faults: Vec<String> = bad.faults().iter().map(|fault| fault.path.clone()).collect();
        assert_eq!(
            faults,
            [
                "jwt[0].issuer.url",
                "jwt[0].issuer.audiences",
                "jwt[0].claimValidationRules[0].expression",
                "jwt[0].userValidationRules",
                "jwt[0].claimMappings.username.expression",
                "jwt[0].claimMappings.groups.prefix",
            ]
        );
    }

    #[test]
    fn anonymous_access_is_limited_to_listed_paths() {
        for (tree, path, want) in [
            (json!({"enabled": true}), "/version", true),
            (json!({"enabled": false}), "/version", false),
            (json!({"enabled": true, "conditions": [{"path": "/livez"}]}), "/livez", true),
            (json!({"enabled": true, "conditions": [{"path": "/livez"}]}), "/version", false),
        ] {
            let anonymous: Anonymous = serde_json::from_value(tree.clone()).unwrap();
            assert_eq!(anonymous.allows_path(path), want, "{tree} {path}");
        }
    }
}
