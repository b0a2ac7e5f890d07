//! Validates a Pod's spec, with upstream's messages and order.

use std::collections::BTreeSet;

use super::{annotations, container, env_files, placement, pod_level, volumes};
use crate::field::{Fault, Faults, Path};
use crate::{Tree, meta, validate};

/// A toleration's and a taint's effects.
const EFFECTS: &[&str] = &["NoSchedule", "PreferNoSchedule", "NoExecute"];

/// What a name of a kernel parameter looks like.
const NAME_PATTERN: &str = "^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$";

/// The faults of a pod template; `path` is the template's.
pub(in crate::kinds) fn template(path: &Path<'_>, template: &Tree, faults: &mut Faults) {
    validate::template_meta(&path.field("metadata"), template, faults);
    annotations::validate(&path.field("metadata").field("annotations"), template, faults);
    let path = path.field("spec");
    let tree = template.get("spec").unwrap_or(&Tree::Null);
    spec(&path, tree, faults);
    if !meta::list(tree, "ephemeralContainers").is_empty() {
        let words = "ephemeral containers not allowed in pod template";
        faults.push(Fault::forbidden(path.field("ephemeralContainers"), words));
    }
}

/// The faults of a pod's spec.
pub(super) fn spec(path: &Path<'_>, spec: &Tree, faults: &mut Faults) {
    let volumes = volumes::validate(&path.field("volumes"), spec, faults);
    container::all(path, spec, &volumes, faults);
    pod_level::validate(path, spec, faults);
    env_files::volumes(path, spec, faults);
    validate::required_one_of(
        &path.field("restartPolicy"),
        meta::text(spec, "restartPolicy"),
        &["Always", "OnFailure", "Never"],
        faults,
    );
    let dns = &["ClusterFirst", "ClusterFirstWithHostNet", "Default", "None"];
    validate::required_one_of(&path.field("dnsPolicy"), meta::text(spec, "dnsPolicy"), dns, faults);
    validate::labels(&path.field("nodeSelector"), meta::at(spec, "nodeSelector"), faults);
    names(path, spec, faults);
    hostname_override(path, spec, faults);
    numbers(path, spec, faults);
    tolerations(&path.field("tolerations"), spec, faults);
    host_aliases(&path.field("hostAliases"), spec, faults);
    sysctls(&path.field("securityContext").field("sysctls"), spec, faults);
    placement::validate(path, spec, faults);
}

fn names(path: &Path<'_>, spec: &Tree, faults: &mut Faults) {
    type Rule = fn(&str) -> Vec<String>;
    let rules: [(&str, Rule); 6] = [
        ("serviceAccountName", validate::dns1123_subdomain),
        ("nodeName", validate::dns1123_subdomain),
        ("hostname", validate::dns1123_label),
        ("subdomain", validate::dns1123_label),
        ("schedulerName", validate::qualified_name),
        ("priorityClassName", validate::dns1123_subdomain),
    ];
    for (field, rule) in rules {
        let value = meta::text(spec, field);
        if !value.is_empty() {
            validate::push_all(&path.field(field), value, rule(value), faults);
        }
    }
}

/// The longest host name that Linux accepts.
const HOSTNAME_BYTES_MAX: usize = 64;

/// Validates `hostnameOverride`; `path` is that of the spec.
fn hostname_override(path: &Path<'_>, spec: &Tree, faults: &mut Faults) {
    let Some(name) = meta::at(spec, "hostnameOverride").and_then(Tree::as_str) else { return };
    let path = path.field("hostnameOverride");
    for other in ["setHostnameAsFQDN", "hostNetwork"] {
        if meta::truth(spec, other) {
            faults.push(Fault::forbidden(path, format!("may not be specified when {other} is true")));
        }
    }
    if name.len() > HOSTNAME_BYTES_MAX {
        faults.push(Fault::too_long(path, HOSTNAME_BYTES_MAX));
    }
    validate::push_all(&path, name, validate::dns1123_subdomain(name), faults);
}

fn numbers(path: &Path<'_>, spec: &Tree, faults: &mut Faults) {
    let seconds = meta::int(spec, "activeDeadlineSeconds");
    if let Some(seconds) = seconds.filter(|seconds| !(1..=i64::from(i32::MAX)).contains(seconds)) {
        let words = validate::range_fault(1, i64::from(i32::MAX));
        faults.push(Fault::invalid(path.field("activeDeadlineSeconds"), seconds, words));
    }
    let grace = meta::int(spec, "terminationGracePeriodSeconds");
    validate::not_negative(&path.field("terminationGracePeriodSeconds"), grace, faults);
}

pub(in crate::kinds) fn tolerations(path: &Path<'_>, spec: &Tree, faults: &mut Faults) {
    for (i, toleration) in meta::list(spec, "tolerations").iter().enumerate() {
        let path = path.index(i);
        let text = |field| meta::text(toleration, field);
        let key = text("key");
        let operator = text("operator");
        let value = text("value");
        let effect = text("effect");
        if !key.is_empty() {
            validate::push_all(&path.field("key"), key, validate::qualified_name(key), faults);
        }
        if key.is_empty() && operator != "Exists" {
            let words = "operator must be Exists when `key` is empty, which means \"match all values and all keys\"";
            faults.push(Fault::invalid(path.field("operator"), operator, words));
        }
        if meta::at(toleration, "tolerationSeconds").is_some() && effect != "NoExecute" {
            let words = "effect must be 'NoExecute' when `tolerationSeconds` is set";
            faults.push(Fault::invalid(path.field("effect"), effect, words));
        }
        match operator {
            "" | "Equal" => {
                validate::push_all(&path.field("operator"), value, validate::label_value(value), faults);
            }
            "Exists" if !value.is_empty() => {
                let words = "value must be empty when `operator` is 'Exists'";
                faults.push(Fault::invalid(path.field("operator"), value, words));
            }
            "Exists" => {}
            _ => faults.push(Fault::not_supported(path.field("operator"), operator, &["Equal", "Exists"])),
        }
        validate::one_of(&path.field("effect"), effect, EFFECTS, faults);
    }
}

fn host_aliases(path: &Path<'_>, spec: &Tree, faults: &mut Faults) {
    for (i, alias) in meta::list(spec, "hostAliases").iter().enumerate() {
        let path = path.index(i);
        let ip = meta::text(alias, "ip");
        validate::push_all(&path.field("ip"), ip, validate::ip(ip), faults);
        let hostnames = path.field("hostnames");
        for (j, hostname) in meta::strings(alias, "hostnames").enumerate() {
            validate::push_all(&hostnames.index(j), hostname, validate::dns1123_subdomain(hostname), faults);
        }
    }
}

/// Names of kernel parameters, which mean nothing to WebAssembly but have to be names.
fn sysctls(path: &Path<'_>, spec: &Tree, faults: &mut Faults) {
    const NAME_MAX: usize = 253;
    let is_word = |word: &str| {
        let is_edge = |char: Option<char>| char.is_some_and(|char| char.is_ascii_lowercase() || char.is_ascii_digit());
        let is_inner = |char: char| char.is_ascii_lowercase() || char.is_ascii_digit() || matches!(char, '-' | '_');
        is_edge(word.chars().next()) && is_edge(word.chars().next_back()) && word.chars().all(is_inner)
    };
    let mut names = BTreeSet::new();
    for (i, sysctl) in meta::list(spec, "securityContext.sysctls").iter().enumerate() {
        let entry = path.index(i);
        let name = meta::text(sysctl, "name");
        let path = entry.field("name");
        if name.is_empty() {
            faults.push(Fault::required(path, ""));
        } else if name.len() > NAME_MAX || !name.split(['.', '/']).all(is_word) {
            let words = format!("must have at most {NAME_MAX} characters and match regex {NAME_PATTERN}");
            faults.push(Fault::invalid(path, name, words));
        } else if !names.insert(name) {
            faults.push(Fault::duplicate(path, name));
        }
    }
}
