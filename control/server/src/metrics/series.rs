//! Selects the traffic of one namespace from a node's metrics, and hides the names of other namespaces in it.

use serde::Serialize;
use std::collections::BTreeMap;

const FAMILIES: [&str; 3] = ["dhow_traffic_", "dhow_service_", "dhow_ingress_"];
/// The labels of the two ends of a connection.
const ENDS: [(&str, &str); 2] =
    [("source_namespace", "source_workload"), ("destination_namespace", "destination_workload")];
/// Stands for all workloads in namespaces that the caller may not read.
const HIDDEN: &str = "other-namespace";

type Labels<'a> = BTreeMap<&'a str, &'a str>;

#[derive(Debug, PartialEq, Serialize)]
pub(super) struct Series<'a> {
    name: &'a str,
    labels: Labels<'a>,
    value: f64,
}

/// Returns the series of a namespace, or all. Series that differ only in hidden names are merged.
pub(super) fn select<'a>(
    page: &'a str,
    namespace: Option<&str>,
    mut may_read: impl FnMut(&str) -> bool,
) -> Vec<Series<'a>> {
    let lines = page.lines().filter(|line| FAMILIES.iter().any(|family| line.starts_with(family)));
    let Some(namespace) = namespace else { return lines.filter_map(parse).collect() };
    let mut merged = BTreeMap::<_, f64>::new();
    for Series { name, mut labels, value } in lines.filter(|line| line.contains(namespace)).filter_map(parse) {
        if !["namespace", ENDS[0].0, ENDS[1].0].iter().any(|key| labels.get(*key).is_some_and(|own| *own == namespace))
        {
            continue;
        }
        for (namespace_key, workload_key) in ENDS {
            let other = labels.get(namespace_key).copied().unwrap_or_default();
            // Every cluster has the same name server, and a denied lookup is the most common mistake in a policy.
            let is_dns = other == "kube-system" && labels.get(workload_key) == Some(&"kube-dns");
            if !(other.is_empty() || other == namespace || is_dns || may_read(other)) {
                labels.extend([(namespace_key, ""), (workload_key, HIDDEN)]);
            }
        }
        let merge = |all: &mut f64| *all = if name.ends_with("_age_seconds") { all.min(value) } else { *all + value };
        merged.entry((name, labels)).and_modify(merge).or_insert(value);
    }
    merged.into_iter().map(|((name, labels), value)| Series { name, labels, value }).collect()
}

/// Parses `name{key="value",…} 1.0`. Values stay escaped.
fn parse(line: &str) -> Option<Series<'_>> {
    let (name, mut rest) = line.split_once('{')?;
    let mut labels = Labels::new();
    while !rest.starts_with('}') {
        let (key, quoted) = rest.trim_start_matches(',').split_once("=\"")?;
        let mut is_escaped = false;
        let end = quoted.bytes().position(|byte| {
            let is_end = byte == b'"' && !is_escaped;
            is_escaped = byte == b'\\' && !is_escaped;
            is_end
        })?;
        labels.insert(key, &quoted[..end]);
        rest = &quoted[end + 1..];
    }
    let value = rest[1..].trim().parse::<f64>().ok().filter(|value| value.is_finite())?;
    Some(Series { name, labels, value })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_gets_its_own_series_without_the_names_of_others() {
        let edge = |family: &str, source: &str, workload: &str, destination: &str, value: u32| {
            format!(
                "dhow_traffic_{family}{{source_namespace=\"{source}\",source_workload=\"{workload}\",\
                 destination_namespace=\"{destination}\",destination_workload=\"web\"}} {value}.0"
            )
        };
        let error =
            |namespace: &str| format!(r#"dhow_ingress_errors_total{{namespace="{namespace}",reason="a, b"}} 1"#);
        let kept = [error("shop"), edge("total", "friend", "a", "shop", 1), edge("total", "", "node", "shop", 1)];
        let changed = [
            edge("total", "bank", "a", "shop", 2),
            edge("total", "mint", "b", "shop", 3),
            edge("age_seconds", "bank", "a", "shop", 7),
            edge("age_seconds", "mint", "b", "shop", 4),
            edge("total", "bank", "shop", "shop-2", 1),
            edge("total", "bank", r#"\",namespace=\"shop"#, "bank", 1),
            error("bank"),
            r#"kubelet_volume_stats_used_bytes{namespace="shop"} 1"#.to_owned(),
            r#"dhow_traffic_total{namespace="shop"#.to_owned(),
        ];
        let hidden = [edge("total", "", HIDDEN, "shop", 5), edge("age_seconds", "", HIDDEN, "shop", 4)];
        let page = [kept.join("\n"), changed.join("\n")].join("\n");
        let selected = select(&page, Some("shop"), |other| other == "friend");
        assert_eq!(selected.len(), 5, "{selected:?}");
        for line in kept.iter().chain(&hidden) {
            assert!(selected.contains(&parse(line).unwrap()), "{line}: {selected:?}");
        }
        assert_eq!(select(&page, None, |_| true).len(), 10);
    }
}
