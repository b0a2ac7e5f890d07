//! ResourceQuota admission: charges a write's additional usage to the quotas of its namespace in the same transaction,
//! or rejects the write.
//!
//! Deleting an object releases no usage. Instead, the namespace's usage is recomputed before a write is rejected.

use super::Attributes;
use crate::write::encode;
use dhow_api::kinds::pod_requests::Amounts as _;
use dhow_api::quantity::Quantity;
use dhow_api::quota::{self, Usage};
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_state::{Expect, Object, Op};
use dhow_types::Rng;
use serde_json::json;
use std::collections::BTreeSet;

/// Adds what the write needs to all quotas that count the object.
pub(crate) fn charge(attributes: &Attributes<'_>, tree: &mut Tree, _: &mut Rng) -> Result<Vec<Op>, ApiError> {
    let ctx = attributes.ctx;
    let kind = attributes.kind;
    if !kind.namespaced() {
        return Ok(Vec::new());
    }
    let quotas = ctx.view.list_in("resourcequotas", meta::namespace(tree));
    if quotas.is_empty() {
        return Ok(Vec::new());
    }
    let resource = kind.resource();
    let usage = |tree: &Tree| quota::usage(&resource, tree, ctx.now);
    let new = usage(tree);
    let old = attributes.old.map(usage).unwrap_or_default();
    let mut ops = Vec::new();
    for object in quotas {
        let quota = object.tree();
        if !quota::counts(&quota, &resource, tree) {
            continue;
        }
        // What did not count before counts in full.
        let was_counted = attributes.old.is_some_and(|old| quota::counts(&quota, &resource, old));
        let more = if was_counted { difference(&new, &old) } else { new.clone() };
        match add(attributes, &quota, tree, &more) {
            Ok(Some(used)) => ops.push(store(&object, quota, &used)?),
            Ok(None) => {}
            Err(why) => return Err(ApiError::refused(&resource, meta::name(tree), &why)),
        }
    }
    Ok(ops)
}

fn store(object: &Object, mut quota: Tree, used: &Usage) -> Result<Op, ApiError> {
    let used = used.iter().map(|(name, amount)| (name.clone(), amount.to_canonical().into()));
    let used = used.collect::<serde_json::Map<String, Tree>>();
    let hard = meta::at(&quota, "spec.hard").cloned();
    meta::set(&mut quota, "status", json!({"hard": hard, "used": used}));
    let expect = Expect::At(object.revision);
    Ok(Op::Put { key: object.key.clone(), value: encode(&quota)?, expect, expires: None })
}

/// What the new form of an object needs more than the old one.
fn difference(new: &Usage, old: &Usage) -> Usage {
    let more = |(name, amount): (&String, &Quantity)| {
        let more = old.get(name).map_or(*amount, |old| *amount - *old);
        (!more.is_zero() && !more.is_negative()).then(|| (name.clone(), more))
    };
    new.iter().filter_map(more).collect()
}

/// What is used after the write, if a quota limits anything that changes by it; or why the quota does not allow it.
fn add(attributes: &Attributes<'_>, quota: &Tree, tree: &Tree, more: &Usage) -> Result<Option<Usage>, String> {
    let name = meta::name(quota);
    let amounts = |path: &str| -> Usage {
        let amounts = meta::texts(quota, path);
        amounts.filter_map(|(name, text)| Some((name.to_owned(), Quantity::parse(text).ok()?))).collect()
    };
    let hard = amounts("spec.hard");
    if attributes.is_create() && attributes.kind.resource() == "pods" {
        let unnamed = quota::unnamed(&hard.keys().map(String::as_str).collect(), tree);
        if !unnamed.is_empty() {
            return Err(format!("failed quota: {name}: must specify {}", unnamed.join("; ")));
        }
    }
    let limited = more.iter().filter(|(name, amount)| hard.contains_key(*name) && !amount.is_zero());
    let asked: Usage = limited.map(|(name, amount)| (name.clone(), *amount)).collect();
    if asked.is_empty() {
        return Ok(None);
    }
    let exceeded = |used: &Usage| -> Vec<String> {
        let sum = |name: &String| used.get(name).map_or(asked[name], |used| *used + asked[name]);
        asked.keys().filter(|name| sum(name) > hard[*name]).cloned().collect()
    };
    let mut used = amounts("status.used");
    if !used.keys().eq(hard.keys()) || !exceeded(&used).is_empty() {
        used = count(attributes, quota, &hard);
    }
    let exceeded = exceeded(&used);
    if exceeded.is_empty() {
        used.add(&asked);
        return Ok(Some(used));
    }
    let show = |amounts: &Usage| {
        let lines = exceeded.iter().map(|name| format!("{name}={}", amounts[name].to_canonical()));
        lines.collect::<Vec<_>>().join(",")
    };
    let requested = show(&asked);
    let used = show(&used);
    let limited = show(&hard);
    Err(format!("exceeded quota: {name}, requested: {requested}, used: {used}, limited: {limited}"))
}

/// What the objects of the quota's namespace use of all that it limits.
fn count(attributes: &Attributes<'_>, quota: &Tree, hard: &Usage) -> Usage {
    let mut used: Usage = hard.keys().map(|name| (name.clone(), Quantity::from_milli(0))).collect();
    let resources: BTreeSet<&str> = hard.keys().map(|name| quota::resource_of(name)).collect();
    for resource in resources {
        for object in attributes.ctx.view.list_in(resource, meta::namespace(quota)) {
            let tree = object.tree();
            if quota::counts(quota, resource, &tree) {
                used.add(&quota::usage(resource, &tree, attributes.ctx.now));
            }
        }
    }
    used.retain(|name, _| hard.contains_key(name));
    used
}
