//! Authenticates requests by client certificate or bearer token.

use crate::access::{Access, token_keys};
use crate::clock::now;
use crate::pki::certs::ActiveCa;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_gate::User;
use dhow_gate::keys::Credential;
use dhow_gate::request::percent_decode;
use dhow_gate::token::{self, Holder, ISSUER, TokenError};
use dhow_gate::user::BOOTSTRAPPERS;
use dhow_gate::write::View;
use dhow_pki::token::{USAGE_ENROLLMENT, USAGE_PENDING};
use dhow_pki::{CertificateInfo, KeyId, PkiError};
use dhow_state::Key;
use dhow_types::Time;
use http::HeaderMap;
use http::header::{AUTHORIZATION, HeaderName, HeaderValue};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

/// What a caller has shown when it connected.
pub(crate) struct ClientCertificate {
    user: User,
    /// A connection may outlive its certificate, so every request is looked at.
    pub(crate) not_after: Time,
    not_before: Time,
    pub(crate) key: KeyId,
    pub(crate) dns_names: Vec<String>,
    pub(crate) credential: Credential,
    pub(crate) der: Vec<u8>,
    /// Whether its CA was replaced. Such a certificate counts as expired.
    pub(crate) is_retired: bool,
}

impl ClientCertificate {
    /// Whether `user` is the subject of this certificate, valid or expired, and not someone whom a token names or whom the
    /// subject impersonates.
    pub(crate) fn is_of(&self, user: &User) -> bool {
        self.user == *user || self.user.clone().expired().as_ref() == Some(user)
    }
}

/// Why a bearer's token speaks for nobody.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BearerError {
    /// Nobody here has made it, or it is not there any more.
    #[error("invalid bearer token")]
    Unknown,
    /// It is a service account's, and does not count now or here.
    #[error("invalid bearer token: {0}")]
    Account(#[from] TokenError),
}

/// What the names of the headers begin with by which a client asks to be taken for somebody else.
const IMPERSONATE: &str = "impersonate-";

/// Takes out of a request whom it asks to be taken for, as `kubectl --as` does: nobody behind this server needs to know.
pub(crate) fn take_impersonated(headers: &mut HeaderMap) -> Option<User> {
    let names: Vec<HeaderName> =
        headers.keys().filter(|name| name.as_str().starts_with(IMPERSONATE)).cloned().collect();
    if names.is_empty() {
        return None;
    }
    let mut wanted = User { name: String::new(), uid: String::new(), groups: Vec::new(), extra: BTreeMap::new() };
    for name in names {
        let values = headers.get_all(&name).iter().map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
        let mut values: Vec<String> = values.collect();
        headers.remove(&name);
        match &name.as_str()[IMPERSONATE.len()..] {
            "user" => wanted.name = values.swap_remove(0),
            "uid" => wanted.uid = values.swap_remove(0),
            "group" => wanted.groups = values,
            other => {
                if let Some(key) = other.strip_prefix("extra-") {
                    wanted.extra.insert(percent_decode(key).into_owned(), values);
                }
            }
        }
    }
    Some(wanted)
}

/// The caller of a request. A bad credential is an error, no credential is nobody. A certificate counts before a token,
/// unless it is expired or not yet valid.
pub(crate) fn authenticate(
    access: &Access,
    certificate: Option<&ClientCertificate>,
    headers: &HeaderMap,
) -> Result<User, ApiError> {
    match (certificate, token(headers)) {
        (Some(shown), _) if (shown.not_before..=shown.not_after).contains(&now()) && !shown.is_retired => {
            Ok(shown.user.clone())
        }
        (_, Some(token)) => {
            let found = bearer(access, token, &[ISSUER.to_owned()]);
            found.map(|holder| holder.user).map_err(|fault| {
                tracing::debug!(%fault, "rejected a request with an invalid token");
                ApiError::unauthorized()
            })
        }
        (Some(over), None) => over.user.clone().expired().ok_or_else(ApiError::unauthorized),
        (None, None) => Ok(User::anonymous()),
    }
}

/// Whom a token speaks for towards these audiences: a join token, which is for this server alone, or a service
/// account's.
pub(crate) fn bearer(access: &Access, token: &str, audiences: &[String]) -> Result<Holder, BearerError> {
    let view = access.store.view();
    let now = now();
    if let Some(user) = bootstrap_user(token, &["usage-bootstrap-authentication", USAGE_ENROLLMENT], &view, now) {
        return for_this_server(Some(user), audiences);
    }
    let keys = token_keys::current(access).map_err(|_| BearerError::Unknown)?;
    let claims = keys.verifying().find_map(|key| key.verify::<Tree>(token));
    match claims {
        Some(claims) => Ok(token::holder(&claims, audiences, &view, now)?),
        None => for_this_server(access.issuers.user(token), audiences),
    }
}

/// The holder of a token that is for this server alone.
fn for_this_server(user: Option<User>, audiences: &[String]) -> Result<Holder, BearerError> {
    let own = ISSUER.to_owned();
    let user = user.filter(|_| audiences.contains(&own)).ok_or(BearerError::Unknown)?;
    Ok(Holder { user, audiences: vec![own] })
}

/// The token of a request, if it has one: the word behind `Bearer` and a single space. Anything else counts as no
/// credential.
pub(crate) fn token(headers: &HeaderMap) -> Option<&str> {
    let mut words = headers.get(AUTHORIZATION)?.to_str().ok()?.trim().split(' ');
    words.next().filter(|scheme| scheme.eq_ignore_ascii_case("bearer"))?;
    words.next().filter(|token| !token.is_empty())
}

/// Replaces `Basic` credentials with their password as a bearer token. Registry tools have no other way to log in. The
/// user name is ignored. Credentials without a password stay as they are, and count as none.
pub(crate) fn take_password_as_token(headers: &mut HeaderMap) {
    let bearer = || {
        let (scheme, encoded) = headers.get(AUTHORIZATION)?.to_str().ok()?.trim().split_once(' ')?;
        let decoded = STANDARD.decode(encoded).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
        let password = std::str::from_utf8(&decoded).ok()?.split_once(':')?.1.trim();
        HeaderValue::from_bytes(format!("Bearer {password}").as_bytes()).ok().filter(|_| !password.is_empty())
    };
    if let Some(mut value) = bearer() {
        value.set_sensitive(true);
        headers.insert(AUTHORIZATION, value);
    }
}

/// Reads a certificate that the TLS layer has verified, except for its age and that of its CA. One without a common name
/// is no credential.
pub(crate) fn certificate_user(der: &[u8], ca: &ActiveCa) -> Result<Option<ClientCertificate>, PkiError> {
    let CertificateInfo { subject, not_before, not_after, .. } = dhow_pki::certificate_info(der)?;
    if subject.common_name.is_empty() {
        return Ok(None);
    }
    let user = User::authenticated(subject.common_name, subject.organizations);
    let key = KeyId::of_certificate(der)?;
    let is_retired = ca.has_retired(der);
    // The names and labels in a certificate from a retired CA prove nothing.
    let description = dhow_pki::description_of(der).filter(|_| !is_retired);
    let enrollment = description.and_then(|text| serde_json::from_str(&text).ok());
    let credential = Credential { enrollment, ..Credential::of(&user, key.clone(), not_before) };
    let dns_names = if is_retired { Vec::new() } else { dhow_pki::dns_names_of(der)? };
    Ok(Some(ClientCertificate {
        user,
        not_after,
        not_before,
        key,
        dns_names,
        credential,
        der: der.to_vec(),
        is_retired,
    }))
}

/// The ID of the join token that `user` has authenticated with.
pub(crate) fn token_id(user: &User) -> Option<&str> {
    user.name.strip_prefix("system:bootstrap:").filter(|_| user.is_in(BOOTSTRAPPERS))
}

/// The name of the Secret that holds a join token.
pub(crate) fn token_secret_name(id: &str) -> String {
    format!("bootstrap-token-{id}")
}

pub(crate) fn token_key(id: &str) -> Key {
    Key::new("secrets", "kube-system", token_secret_name(id))
}

/// Authenticates the token of devices that wait for approval. The result is valid only for an agent's join.
pub(crate) fn pending_user(token: &str, view: &dyn View, now: Time) -> Option<User> {
    bootstrap_user(token, &[USAGE_PENDING], view, now)
}

pub(crate) const TOKEN_SECRET_TYPE: &str = "bootstrap.kubernetes.io/token";

/// The key of a token's Secret that names further groups of its holder, with commas between.
pub(crate) const EXTRA_GROUPS: &str = "auth-extra-groups";

/// The user of a join token `<id>.<secret>` that exists, has one of the `usages`, and has not expired.
fn bootstrap_user(token: &str, usages: &[&str], view: &dyn View, now: Time) -> Option<User> {
    let (id, secret) = token.split_once('.')?;
    let well_formed = |text: &str, len: usize| {
        text.len() == len && text.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit())
    };
    if !well_formed(id, 6) || !well_formed(secret, 16) {
        return None;
    }
    let tree = view.get(&token_key(id))?.tree();
    let value = |key: &str| secret_value(&tree, key);
    let valid = meta::text(&tree, "type") == TOKEN_SECRET_TYPE
        && !meta::is_deleting(&tree)
        && value("token-id")? == id
        && same(&value("token-secret")?, secret)
        && usages.iter().find_map(|usage| value(usage)).is_some_and(|usage| usage == "true")
        && value("expiration").is_none_or(|at| Time::parse(&at).is_ok_and(|at| now < at));
    let extra = value(EXTRA_GROUPS).unwrap_or_default();
    let mut groups = vec![BOOTSTRAPPERS.to_owned()];
    let extra = extra.split(',').map(str::trim).filter(|group| !group.is_empty()).map(str::to_owned);
    groups.extend(extra);
    // No other groups can be had by a token: with one of them in its Secret it counts for nothing, as upstream has it.
    let is_right = groups.iter().skip(1).all(|group| is_bootstrap_group(group));
    (valid && is_right).then(|| User::authenticated(format!("system:bootstrap:{id}"), groups))
}

fn is_bootstrap_group(group: &str) -> bool {
    let rest = group.strip_prefix(BOOTSTRAPPERS).and_then(|rest| rest.strip_prefix(':')).unwrap_or_default();
    let is_known = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || matches!(byte, b':' | b'-');
    rest.len() <= 256 && rest.bytes().all(is_known) && rest.ends_with(|last: char| last.is_ascii_alphanumeric())
}

/// The text under a key of a Secret.
pub(crate) fn secret_value(secret: &Tree, key: &str) -> Option<String> {
    let text = meta::map(secret, "data")?.get(key)?.as_str()?;
    String::from_utf8(STANDARD.decode(text).ok()?).ok()
}

/// Compares secrets in a time that tells nothing: by their hashes, which an attacker cannot steer.
fn same(a: &str, b: &str) -> bool {
    let a = Sha256::digest(a.as_bytes());
    let b = Sha256::digest(b.as_bytes());
    a.iter().zip(b.iter()).fold(0u8, |difference, (a, b)| difference | (a ^ b)) == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_the_word_behind_bearer() {
        for (value, want) in [
            ("Bearer abc", Some("abc")),
            ("bearer abc more", Some("abc")),
            ("Bearer", None),
            ("Bearer  abc", None),
            ("Basic abc", None),
        ] {
            let headers = HeaderMap::from_iter([(AUTHORIZATION, HeaderValue::from_static(value))]);
            assert_eq!(token(&headers), want, "{value}");
        }
    }

    #[test]
    fn headers_say_whom_to_impersonate() {
        let mut headers = HeaderMap::new();
        assert_eq!(take_impersonated(&mut headers), None);
        for (name, value) in [
            ("accept", "*/*"),
            ("impersonate-user", "jane"),
            ("impersonate-group", "ops"),
            ("impersonate-group", "dev"),
            ("impersonate-extra-example.com%2fscopes", "read"),
        ] {
            headers.append(name, HeaderValue::from_static(value));
        }
        let wanted = take_impersonated(&mut headers).unwrap();
        assert_eq!((wanted.name.as_str(), wanted.groups), ("jane", vec!["ops".to_owned(), "dev".to_owned()]));
        assert_eq!(wanted.extra["example.com/scopes"], ["read"]);
        assert_eq!(headers.len(), 1);
    }
}
