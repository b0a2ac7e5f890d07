//! What makes the API refuse requests: exhausted quotas, and webhooks and API servers that cannot be called.

use crate::findings::Findings;
use crate::report::{Problem, Ref, View};
use crate::snapshot::{Snapshot, condition};
use crate::text::some;
use dhow_api::quantity::Quantity;
use dhow_api::{Tree, meta};

pub(super) fn check(cluster: &Snapshot, found: &mut Findings) {
    for quota in cluster.all("ResourceQuota") {
        let full = some(meta::texts(quota, "status.hard").filter_map(|(resource, hard)| {
            let used = quota["status"]["used"][resource].as_str()?;
            let [amount, limit] = [used, hard].map(|text| Quantity::parse(text).map_or(0, |amount| amount.milli()));
            (amount > 0 && amount >= limit).then(|| format!("{used} of {hard} `{resource}`"))
        }));
        if !full.is_empty() {
            let problem = Problem::expected("QuotaExhausted", "The quota is used up")
                .cause(format!("The namespace uses {full}. Objects that need more are refused."))
                .next("Raise the quota, or delete what is not needed.");
            found.add(quota, problem.view(View::Yaml));
        }
    }
    for owner in cluster.all("ValidatingWebhookConfiguration").chain(cluster.all("MutatingWebhookConfiguration")) {
        for hook in meta::list(owner, "webhooks") {
            if let Some(problem) = webhook(cluster, found, owner, hook) {
                found.add(owner, problem.view(View::Yaml));
            }
        }
    }
    for api in cluster.all("APIService") {
        if let Some(state) = condition(api, "Available", "False") {
            let problem = Problem::error("APIUnavailable", "The aggregated API is unavailable")
                .stated_in(state)
                .next("Repair its server, or delete the APIService. Until then, namespaces cannot be deleted.");
            found.add(api, problem.view(View::Yaml));
        }
    }
}

fn webhook(cluster: &Snapshot, found: &mut Findings, owner: &Tree, hook: &Tree) -> Option<Problem> {
    let to = meta::at(hook, "clientConfig.service")?;
    let name = Ref::core("Service", meta::text(to, "namespace"), meta::text(to, "name"));
    let port = meta::int(to, "port").unwrap_or(443);
    found.callers.entry(name.clone()).or_default().insert(Ref::of(owner));
    let fault = if found.lacks(cluster, "Service", &name.namespace, &name.name) {
        "does not exist".to_owned()
    } else {
        let service = cluster.find(&name)?;
        let pods = cluster.observed.pods_behind(service)?;
        if !meta::list(service, "spec.ports").iter().any(|own| meta::int(own, "port") == Some(port)) {
            format!("has no port {port}")
        } else if found.needs(cluster, "Pod") && !pods.iter().any(|pod| pod.is_ready()) {
            "has no ready Pod".to_owned()
        } else {
            return None;
        }
    };
    let refuses = hook["failurePolicy"] != "Ignore";
    let effect = if refuses { "are refused" } else { "pass unchecked" };
    let problem = Problem::error("WebhookUnavailable", "The webhook cannot be called")
        .cause(format!("{name} {fault}, so the writes that `{}` matches {effect}.", meta::text(hook, "name")))
        .next("Repair the webhook's server, or delete this configuration.");
    Some(problem.error_if(refuses))
}
