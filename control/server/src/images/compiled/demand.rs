//! Decides which code is worth compiling for the cluster, and which member compiles it.

use super::is_word;
use crate::images::Images;
use crate::membership::Membership;
use crate::membership::member::Member;
use dhow_api::meta;
use dhow_gate::view::View as _;
use dhow_runtime_contract::code::{COMPILE_ANNOTATION, NO_COMPILER, SETTINGS_ANNOTATION};
use dhow_state::Object;
use dhow_types::ColdSort as _;
use sha2::{Digest, Sha256};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most settings that a pushed program is compiled for. Nodes with rarer ones request their code.
const AHEAD_SETTINGS_MAX: usize = 4;
/// The weight at which a control node's work saves any: that of two nodes with a compiler, or of one without.
const WEIGHT_MIN: usize = 2;

/// Returns whether to compile for a node that could do that itself. A single node is better off with its own compiler.
pub(super) async fn is_worthwhile(images: &Arc<Images>, settings: &str) -> bool {
    let images = images.clone();
    let settings = settings.to_owned();
    let decide = move || {
        let nodes = images.store.view().list("nodes");
        let weights = nodes.iter().filter_map(|node| demand_of(node)).filter(|(own, _)| *own == settings);
        weights.take(WEIGHT_MIN).map(|(_, weight)| weight).sum::<usize>() >= WEIGHT_MIN
            && !images.registry.is_low_on_space()
    };
    dhow_tasks::spawn_blocking(decide).await.unwrap_or(false)
}

/// Returns the settings to compile a pushed program for, the most common first. Blocks.
pub(super) fn settings_ahead(images: &Images) -> Vec<String> {
    most_wanted(images.store.view().list("nodes").iter().filter_map(|node| demand_of(node)))
}

fn most_wanted(demands: impl Iterator<Item = (String, usize)>) -> Vec<String> {
    let mut weights = BTreeMap::<String, usize>::new();
    for (settings, weight) in demands {
        *weights.entry(settings).or_default() += weight;
    }
    let mut wanted = Vec::from_iter(weights.into_iter().filter(|(_, weight)| *weight >= WEIGHT_MIN));
    wanted.cold_sort_by_key(|(_, weight)| Reverse(*weight));
    wanted.into_iter().take(AHEAD_SETTINGS_MAX).map(|(settings, _)| settings).collect()
}

/// Returns the settings that a Node announces, with their weight.
fn demand_of(node: &Object) -> Option<(String, usize)> {
    let metadata = node.metadata();
    let settings = meta::annotation(&metadata, SETTINGS_ANNOTATION).filter(|settings| is_word(settings))?;
    let has_compiler = meta::annotation(&metadata, COMPILE_ANNOTATION) != Some(NO_COMPILER);
    Some((settings.to_owned(), if has_compiler { 1 } else { WEIGHT_MIN }))
}

/// Returns the member that compiles a program, unless it is this one. Members that reach each other choose the same.
pub(super) fn other_compiler(membership: &Membership, digest: &str) -> Option<Member> {
    let silent = membership.silent.lock().clone();
    let members = membership.known_members().into_iter();
    let able = members.filter(|member| !member.witness && !silent.contains(&member.id));
    let rank = |member: &Member| <[u8; 32]>::from(Sha256::digest(format!("{digest} {}", member.id)));
    able.max_by_key(rank).filter(|member| member.id != membership.member.id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn code_is_compiled_ahead_for_the_common_settings_that_it_saves_work() {
        for (nodes, expected) in [
            (&[("a", 1)][..], &[][..]),
            (&[("a", 1), ("b", 1)], &[]),
            (&[("a", 1), ("b", 2)], &["b"]),
            (&[("a", 1), ("a", 1), ("b", 2), ("b", 1)], &["b", "a"]),
            (&[("a", 2), ("b", 2), ("c", 2), ("d", 2), ("e", 2), ("e", 1)], &["e", "a", "b", "c"]),
        ] {
            let demands = nodes.iter().map(|(settings, weight)| ((*settings).to_owned(), *weight));
            assert_eq!(most_wanted(demands), expected, "{nodes:?}");
        }
    }
}
