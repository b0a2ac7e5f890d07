//! LimitRange: resource bounds and defaults for each Pod, container or claim in a namespace.

use std::collections::BTreeSet;

use super::common::{self, CREATED_AT, entries};
use super::{Kind, Rules, plain, pod};
use crate::field::{Fault, Faults, Path};
use crate::quantity::Quantity;
use crate::{Tree, meta, validate};

/// LimitRange.
pub(super) static LIMIT_RANGE: Kind = Kind::BuiltIn(&Rules {
    kind: "LimitRange",
    plural: "limitranges",
    short_names: &["limits"],
    schema: "io.k8s.api.core.v1.LimitRange",
    allow_create_on_update: true,
    default,
    validate: |tree, faults| {
        let path = Path::root("spec.limits");
        let mut seen = BTreeSet::new();
        for (i, item) in meta::list(tree, "spec.limits").iter().enumerate() {
            let path = path.index(i);
            let ty = meta::text(item, "type");
            let words = validate::qualified_name(ty);
            let is_named = words.is_empty();
            validate::push_all(&path.field("type"), ty, words, faults);
            if is_named && !ty.contains('/') && !matches!(ty, "Pod" | "Container" | "PersistentVolumeClaim") {
                let words = "must be a standard limit type or fully qualified";
                faults.push(Fault::invalid(path.field("type"), ty, words));
            }
            if !seen.insert(ty) {
                faults.push(Fault::duplicate(path.field("type"), ty));
            }
            limits(&path, item, faults);
        }
    },
    columns: CREATED_AT,
    cells: common::created_at,
    ..plain()
});

const MAPS: [&str; 5] = ["max", "min", "default", "defaultRequest", "maxLimitRequestRatio"];

/// What is not said of containers follows from what is: limits from the maximum, requests from the limits or the minimum.
fn default(tree: &mut Tree) {
    for item in entries(tree, "spec.limits") {
        for map in MAPS {
            common::canonical(item, map);
        }
        if meta::text(item, "type") != "Container" {
            continue;
        }
        for (from, to) in [("max", "default"), ("default", "defaultRequest"), ("min", "defaultRequest")] {
            let Some(given) = meta::map(item, from).cloned() else { continue };
            let filled = meta::map_of(meta::map_of(item).entry(to).or_insert(Tree::Null));
            for (name, amount) in given {
                filled.entry(name).or_insert(amount);
            }
        }
    }
}

fn limits(path: &Path<'_>, item: &Tree, faults: &mut Faults) {
    let ty = meta::text(item, "type");
    for map in MAPS {
        let path = path.field(map);
        if ty == "Pod" && map.starts_with("default") && meta::map(item, map).is_some_and(|map| !map.is_empty()) {
            faults.push(Fault::forbidden(path, "may not be specified when `type` is 'Pod'"));
        } else if matches!(ty, "Pod" | "Container") {
            pod::amounts(&path, meta::map(item, map), faults);
        }
    }
    let amount = |map: &str, name: &str| Quantity::from_tree(meta::map(item, map)?.get(name)?);
    if ty == "PersistentVolumeClaim" && amount("min", "storage").is_none() && amount("max", "storage").is_none() {
        let words = "either minimum or maximum storage value is required, but neither was provided";
        faults.push(Fault::required(path.field("limits"), words));
    }
    let names: BTreeSet<&String> =
        MAPS.iter().flat_map(|map| meta::map(item, map).into_iter().flatten()).map(|(name, _)| name).collect();
    for name in names {
        // Each pair: what must not be above what; the words for both; and whose field is at fault.
        const ORDER: [(&str, &str, &str, &str, &str); 6] = [
            ("min", "max", "min", "max", "min"),
            ("min", "defaultRequest", "min", "default request", "defaultRequest"),
            ("defaultRequest", "max", "default request", "max", "defaultRequest"),
            ("defaultRequest", "default", "default request", "default limit", "defaultRequest"),
            ("min", "default", "min", "default", "default"),
            ("default", "max", "default", "max", "default"),
        ];
        for (low, high, low_word, high_word, field) in ORDER {
            let (Some(low), Some(high)) = (amount(low, name), amount(high, name)) else { continue };
            if low > high {
                let words = format!("{low_word} value {low} is greater than {high_word} value {high}");
                let shown = amount(field, name).unwrap_or(low).to_canonical();
                faults.push(Fault::invalid(path.field(field).key(name), shown, words));
            }
        }
        ratio(&path.field("maxLimitRequestRatio").key(name), name, &amount, faults);
    }
}

fn ratio(path: &Path<'_>, name: &str, amount: &dyn Fn(&str, &str) -> Option<Quantity>, faults: &mut Faults) {
    let Some(ratio) = amount("maxLimitRequestRatio", name) else { return };
    if ratio < Quantity::from_milli(1000) {
        faults.push(Fault::invalid(path, ratio.to_canonical(), format!("ratio {ratio} is less than 1")));
    }
    let (Some(min), Some(max)) = (amount("min", name), amount("max", name)) else { return };
    // Whole thousandths, as far as they can be multiplied.
    let above = ratio.milli().checked_mul(min.milli()).is_some_and(|wanted| wanted > max.milli().saturating_mul(1000));
    if above && !min.is_zero() {
        #[allow(clippy::cast_precision_loss, reason = "the number is only displayed")]
        let most = max.milli() as f64 / min.milli() as f64;
        let words = format!("ratio {ratio} is greater than max/min = {most:.6}");
        faults.push(Fault::invalid(path, ratio.to_canonical(), words));
    }
}
