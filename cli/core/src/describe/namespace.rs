//! Describes Namespaces, with their ResourceQuotas and LimitRanges.

use super::Object;
use super::common::{list, scalar, sorted, text, text_or_none};
use super::config::head;
use super::page::Page;
use dhow_api::Tree;
use std::collections::BTreeSet;

/// The fields of a LimitRange item, in the order of their columns.
const LIMIT_COLUMNS: [&str; 5] = ["min", "max", "defaultRequest", "default", "maxLimitRequestRatio"];

/// Returns the paths of the namespace's ResourceQuotas and LimitRanges.
pub(super) fn policies(namespace: &Tree) -> Vec<String> {
    let name = text(&namespace["metadata"]["name"]);
    ["resourcequotas", "limitranges"].map(|resource| format!("/api/v1/namespaces/{name}/{resource}")).into()
}

pub(super) fn namespace(page: &mut Page, object: &Object<'_>) {
    head(page, object);
    page.line(0, format!("Status:\t{}", text_or_none(&object.tree["status"]["phase"])));
    let conditions = list(&object.tree["status"]["conditions"]);
    if !conditions.is_empty() {
        page.line(0, "Conditions:");
        page.line(1, "Type\tStatus\tLastTransitionTime\tReason\tMessage");
        page.line(1, "----\t------\t------------------\t------\t-------");
    }
    for condition in conditions {
        let time = super::common::time(&condition["lastTransitionTime"]);
        let [ty, status, reason, message] =
            ["type", "status", "reason", "message"].map(|field| text(&condition[field]));
        page.line(1, format!("{ty}\t{status}\t{time}\t{reason}\t{message}"));
    }
    page.line(0, "");
    quotas(page, object.related(0));
    page.line(0, "");
    limit_ranges(page, object.related(1));
}

/// Unlike `kubectl`, this names a quota's scopes without explaining them.
fn quotas(page: &mut Page, quotas: &[Tree]) {
    page.line(0, if quotas.is_empty() { "No resource quota." } else { "Resource Quotas" });
    for quota in quotas {
        page.line(1, format!("Name:\t{}", text(&quota["metadata"]["name"])));
        let mut scopes: Vec<&str> = list(&quota["spec"]["scopes"]).iter().map(text).collect();
        scopes.sort_unstable();
        if !scopes.is_empty() {
            page.line(1, format!("Scopes:\t{}", scopes.join(", ")));
        }
        page.line(1, "Resource\tUsed\tHard");
        page.line(1, "--------\t---\t---");
        for (resource, hard) in sorted(&quota["status"]["hard"]) {
            let used = quota["status"]["used"].get(resource).map_or_else(|| "0".to_owned(), scalar);
            page.line(1, format!("{resource}\t{used}\t{}", scalar(hard)));
        }
    }
}

fn limit_ranges(page: &mut Page, ranges: &[Tree]) {
    if ranges.is_empty() {
        return page.line(0, "No LimitRange resource.");
    }
    page.line(0, "Resource Limits");
    page.line(0, " Type\tResource\tMin\tMax\tDefault Request\tDefault Limit\tMax Limit/Request Ratio");
    page.line(0, " ----\t--------\t---\t---\t---------------\t-------------\t-----------------------");
    for item in ranges.iter().flat_map(|range| list(&range["spec"]["limits"])) {
        let resources: BTreeSet<&str> =
            LIMIT_COLUMNS.iter().flat_map(|column| sorted(&item[column])).map(|(resource, _)| resource).collect();
        for resource in resources {
            let cells = LIMIT_COLUMNS.map(|column| item[column].get(resource).map_or_else(|| "-".to_owned(), scalar));
            page.line(0, format!(" {}\t{resource}\t{}", text(&item["type"]), cells.join("\t")));
        }
    }
}
