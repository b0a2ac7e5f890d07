//! Admission of a Node's Pod ranges: they lie in the cluster's ranges and overlap no other Node's.

use crate::write::admission::Attributes;
use crate::write::claims::claim_key;
use dhow_api::field::Fault;
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_net_types::{Cidr, EXTRA_POD_RANGES, NODE_PREFIXES, extra_ranges};
use dhow_state::{Expect, Object, Op};
use dhow_types::Rng;
use serde_json::json;
use std::collections::BTreeSet;

/// How long the record of an assignment is kept: much longer than a write takes from its plan to its commit.
const FENCE_MS: u64 = 3_600_000;

/// The valid Pod ranges of a stored Node, including the extra ones.
pub(crate) fn of_node(node: &Object) -> BTreeSet<Cidr> {
    let spec = node.part("spec");
    let metadata = node.metadata();
    parsed(texts(&spec).chain(extra(&metadata)))
}

fn parsed<'a>(texts: impl Iterator<Item = &'a str>) -> BTreeSet<Cidr> {
    texts.filter_map(|text| text.parse().ok()).collect()
}

fn extra(node: &Tree) -> impl Iterator<Item = &str> {
    extra_ranges(meta::annotation(node, EXTRA_POD_RANGES))
}

fn texts(spec: &Tree) -> impl Iterator<Item = &str> {
    let listed = meta::list(spec, "podCIDRs").iter().filter_map(Tree::as_str);
    listed.chain(Some(meta::text(spec, "podCIDR")).filter(|text| !text.is_empty()))
}

/// Keeps a Node's extra ranges in a write of its status, which [`claim`] does not check.
pub(crate) fn keep_extra(attributes: &Attributes<'_>, node: &mut Tree) {
    if attributes.kind.resource() != "nodes" {
        return;
    }
    if let Some(ranges) = attributes.old.and_then(|old| meta::annotation(old, EXTRA_POD_RANGES)) {
        meta::set_annotation(node, EXTRA_POD_RANGES, ranges);
    } else if let Some(annotations) = meta::at_mut(node, "metadata.annotations").and_then(Tree::as_object_mut) {
        annotations.retain(|key, _| key != EXTRA_POD_RANGES);
        if annotations.is_empty() {
            meta::remove(node, "metadata.annotations");
        }
    }
}

/// Checks the ranges that a write adds. An agent may ask for the range that it had before its Node was deleted, so it
/// may set any free range of a size that the allocator uses.
pub(crate) fn claim(attributes: &Attributes<'_>, node: &mut Tree, _: &mut Rng) -> Result<Vec<Op>, ApiError> {
    let Attributes { ctx, kind, old, .. } = *attributes;
    let had: BTreeSet<&str> = old.into_iter().flat_map(|old| texts(&old["spec"]).chain(extra(old))).collect();
    let added: BTreeSet<&str> = texts(&node["spec"]).chain(extra(node)).filter(|text| !had.contains(text)).collect();
    let cluster = ctx.services.pod_ranges();
    let all = parsed(texts(&node["spec"]));
    let mut ops = Vec::new();
    for text in added {
        let is_extra = texts(&node["spec"]).all(|own| own != text);
        let path = if is_extra { "metadata.annotations[dhow.dev/extra-pod-cidrs]" } else { "spec.podCIDRs" };
        let refuse =
            |why: &str| ApiError::invalid(&kind.qualified(), meta::name(node), &[Fault::invalid(path, text, why)]);
        let range: Cidr = text.parse().map_err(|_| refuse("must be a range such as 10.64.0.0/18"))?;
        if !cluster.iter().any(|whole| whole.covers(range)) {
            let wholes: Vec<String> = cluster.iter().map(Cidr::to_string).collect();
            return Err(refuse(&format!("must lie within the cluster's Pod ranges ({})", wholes.join(", "))));
        }
        if is_extra
            && parsed(texts(&node["spec"]).chain(extra(node))).iter().any(|own| *own != range && own.overlaps(range))
        {
            return Err(refuse("overlaps another range of this node"));
        }
        if !is_extra && all.iter().any(|other| *other != range && other.first().is_ipv4() == range.first().is_ipv4()) {
            return Err(refuse("a node can have only one range of each IP family"));
        }
        let is_agent = ctx.user.is_some_and(|user| user.node().is_some());
        if is_agent && !could_allocate(&cluster, ctx.services.node_mask, &all) {
            return Err(refuse("an agent can only ask for a range that the cluster allocates; omit it to get one"));
        }
        // Of two concurrent writes of one range, only one finds this record unchanged. It is read before the Nodes.
        let key = claim_key(&format!("pod-range-{range}"));
        let expect = ctx.view.get(&key).map_or(Expect::Absent, |fence| Expect::At(fence.revision));
        let mut others = ctx.view.list("nodes").into_iter().filter(|other| *other.key.name != *meta::name(node));
        if let Some(other) = others.find(|other| of_node(other).iter().any(|own| own.overlaps(range))) {
            let name = &other.key.name;
            return Err(refuse(&format!("overlaps the range of node {name}; restart the agent to get a free one")));
        }
        if ops.iter().all(|op: &Op| *op.key() != key) {
            let value = json!({"metadata": {"name": &*key.name}}).to_string().into();
            ops.push(Op::Put { key, value, expect, expires: Some(ctx.now + FENCE_MS) });
        }
    }
    Ok(ops)
}

/// Whether the allocator could have given a node these ranges. A smaller one may be from an earlier `mask`.
fn could_allocate(cluster: &[Cidr], mask: Option<u8>, ranges: &BTreeSet<Cidr>) -> bool {
    let mut ranges = ranges.iter().copied();
    let Some(first) = ranges.next() else { return false };
    NODE_PREFIXES.contains(&first.prefix())
        && mask.is_none_or(|mask| first.prefix() >= mask)
        && first.first().is_ipv4()
        && ranges.all(|range| cluster.iter().any(|whole| whole.part_ending_in(first) == Some(range)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_agent_cannot_ask_for_more_than_the_fixed_size() {
        let cluster = ["198.18.0.0/16".parse().unwrap()];
        for (mask, prefix, want) in
            [(None, 18, true), (Some(22), 18, false), (Some(22), 22, true), (Some(22), 24, true)]
        {
            let range = format!("198.18.64.0/{prefix}").parse().unwrap();
            assert_eq!(could_allocate(&cluster, mask, &BTreeSet::from([range])), want, "{mask:?} {prefix}");
        }
    }
}
