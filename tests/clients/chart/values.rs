//! Checks what `helm template` makes of the chart's values.

use super::{CHART, assert_refused, helm, run};
use crate::harness::launcher;
use serde_json::json;
use std::process::Command;

const ALL_OPTIONS: &str = "api.publicNames={dhow.test},api.service.type=NodePort,api.service.nodePort=30443,\
    outerServices={db.shop,*.data},outerDomain=outer.test,tokens.existingSecret=tokens,gitops.argocd.enabled=true,\
    backups.s3.url=https://s3.test/b,backups.s3.existingSecret=s3,backups.s3.volumes=true,\
    restore.from=/restore/file,restore.claim=old,restore.number=20270101,agent.secrets={registries}";

fn render(helm: &str, values: &str) -> Result<String, String> {
    run(Command::new(helm).args(["template", "dhow", CHART, "--set", "image.repository=dhow", "--set", values]))
}

#[test]
fn conflicting_values_are_refused() {
    let Some(helm) = helm(4) else { return };
    for (values, expected) in [
        ("image.repository=", "image.repository is required"),
        ("control.replica=3", "'replica' not allowed"),
        ("control.replicas=2", "must be 1 or 3"),
        ("api.publicNames={https://dhow.test}", "publicNames"),
        ("api.service.type=NodePort", "needs api.service.nodePort"),
        ("api.service.nodePort=30443", "needs the api.service.type"),
        ("agent.replicas=0,ingress.service.type=LoadBalancer", "needs agent.replicas"),
        ("tokens.existingSecret=dhow-control", "own Secrets"),
        ("backups.s3.url=https://s3.test/b,backups.hours=0", "needs backups.hours"),
        ("backups.s3.url=https://s3.test/b", "needs backups.s3.existingSecret"),
        ("backups.s3.volumes=true", "needs backups.s3.url"),
        ("restore.from=/data", "needs restore.number"),
        ("restore.from=/data,restore.number=1,control.replicas=3", "needs control.replicas=1"),
        ("restore.from=/restore,restore.number=1", "need each other"),
        ("network.serviceCIDR=198.18.255.0/24", "overlap"),
        ("network.serviceCIDR=192.0.2.1/24", "first address"),
        ("network.podCIDRs={192.0.2.0/24}", "smaller than one node's range"),
        ("network.podCIDRs={192.0.2.0/25},network.nodeMaskSize=26", "must be 8 to 24"),
        ("network.podCIDRs={240.0.0.0/12}", "(reserved)"),
        ("network.deniedEgress={10.0.0/8}", "is not a range"),
        ("network.deniedEgress={fc00:/7}", "is not a range"),
        ("outerServices={kubernetes.default}", "of Dhow itself"),
        ("image.repository=registry.test/dhow:1", "no scheme or tag"),
        ("control.extraArgs={--flag value}", "extraArgs"),
        ("control.extraArgs={--join=https://other.test}", "controls --join"),
        ("agent.extraArgs={--allow-host-path=/}", "conflicts with hardened"),
    ] {
        assert_refused(render(&helm, values), expected);
    }
}

#[test]
fn the_output_is_stable_has_valid_arguments_and_keeps_credentials_from_agents() {
    let Some(helm) = helm(3) else { return };
    for values in ["hardened=false,control.replicas=3", ALL_OPTIONS] {
        let rendered = render(&helm, values).unwrap();
        assert_eq!(render(&helm, values).unwrap(), rendered);
        let objects = dhow_cli_core::yaml::read(&rendered).unwrap();
        let [control, agent] = ["dhow-control", "dhow-agent"].map(|name| {
            let set = objects.iter().find(|it| it["kind"] == "StatefulSet" && it["metadata"]["name"] == name);
            &set.unwrap()["spec"]["template"]["spec"]
        });
        for container in [&control["containers"][0], &agent["containers"][0]] {
            assert_eq!(container["image"], concat!("dhow:", env!("CARGO_PKG_VERSION")));
            // Flags and values are parsed in order, so a wrong one fails before `--help` is reached.
            let args = container["args"].as_array().unwrap().iter().map(|arg| arg.as_str().unwrap());
            run(launcher().command().args(args).arg("--help")).unwrap();
        }
        assert_eq!(agent["automountServiceAccountToken"], false);
        assert!(agent["containers"][0]["volumeMounts"].to_string().contains("/dev/shm"));
        let tokens = agent["volumes"].as_array().unwrap().iter().find_map(|it| it["secret"].get("items")).unwrap();
        assert_eq!(*tokens, json!([{"key": if values == ALL_OPTIONS { "agent" } else { "token" }, "path": "agent"}]));
        for rule in objects.iter().filter_map(|object| object["rules"].as_array()).flatten() {
            assert_eq!(rule["verbs"], json!(["get", "patch"]));
            assert_eq!(rule["resourceNames"].as_array().map(Vec::len), Some(1));
        }
    }
}
