//! Refuses password hashes that would keep the nodes busy, when an Ingress and its Secret are brought together.

use crate::write::admission::Attributes;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_routes::{BCRYPT_COST_MAX, Ingress, Kind, bcrypt_cost};
use dhow_state::Key;

/// Refuses an Ingress that starts to use a Secret with an expensive hash.
pub(crate) fn admit_ingress(attributes: &Attributes<'_>, ingress: &Tree) -> Result<Vec<String>, ApiError> {
    let name = secret_of(ingress).filter(|name| attributes.old.and_then(secret_of).as_ref() != Some(name));
    let secret = name.and_then(|name| attributes.ctx.view.get(&Key::new("secrets", meta::namespace(ingress), name)));
    match secret.filter(|secret| highest_cost(&secret.tree()) > BCRYPT_COST_MAX) {
        Some(secret) => Err(refusal(attributes, ingress, &secret.key.name)),
        None => Ok(Vec::new()),
    }
}

/// Refuses an expensive hash in a Secret that an Ingress uses, unless the Secret had one as expensive before.
pub(crate) fn admit_secret(attributes: &Attributes<'_>, secret: &Tree) -> Result<Vec<String>, ApiError> {
    let ingresses = attributes.ctx.view.list_in(&Kind::Ingress.stored(), meta::namespace(secret));
    let is_worse = || highest_cost(secret) > attributes.old.map_or(0, highest_cost).max(BCRYPT_COST_MAX);
    let is_used = || ingresses.iter().any(|one| secret_of(&one.tree()).as_deref() == Some(meta::name(secret)));
    match !ingresses.is_empty() && is_worse() && is_used() {
        true => Err(refusal(attributes, secret, meta::name(secret))),
        false => Ok(Vec::new()),
    }
}

fn refusal(attributes: &Attributes<'_>, tree: &Tree, secret: &str) -> ApiError {
    let why = format!(
        "Secret `{secret}` has a bcrypt hash with a cost above {BCRYPT_COST_MAX}, which an Ingress cannot use: hash the \
         password with a lower cost"
    );
    ApiError::refused(&attributes.kind.resource(), meta::name(tree), &why)
}

/// The name of the Secret with the passwords of an Ingress.
fn secret_of(ingress: &Tree) -> Option<String> {
    let mut drafts = Ingress::read(ingress).drafts.into_iter();
    drafts.find_map(|draft| Some(draft.rule.policy.auth?.secret.name.to_string()))
}

/// The highest bcrypt cost in a Secret, which has a hash or an `htpasswd` file in each value.
fn highest_cost(secret: &Tree) -> u32 {
    let of_value = |(_, encoded): (&str, &str)| {
        let value = STANDARD.decode(encoded).ok()?;
        String::from_utf8_lossy(&value).split([':', '\n']).filter_map(|field| bcrypt_cost(field.trim())).max()
    };
    meta::texts(secret, "data").filter_map(of_value).max().unwrap_or(0)
}
