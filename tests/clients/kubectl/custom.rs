//! Tests a custom resource: defining it, using it with `kubectl`, and finding it after a restart.

use super::{Kubectl, words};
use crate::harness::{Cluster, eventually, find_kubectl, text};

/// A definition and its first object.
const OPERATOR: &str = "tests/clients/operator.yaml";

#[test]
fn operators_bring_their_own_kinds() {
    let Some((program, _)) = find_kubectl() else { return };
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    let client = Kubectl { cluster: &cluster, program: program.clone() };
    // kubectl looks up all kinds of a file before it sends anything: the object goes with the second try, at once.
    let said = client.refused(&format!("apply -f {OPERATOR}"));
    assert!(said.contains("ensure CRDs are installed first"), "{said}");
    client.ok(&format!("apply -f {OPERATOR}"));
    client.ok("wait --for=condition=Established crd/backups.storage.example.com --timeout=10s");
    shows_and_explains(&client);
    changes(&client);
    refuses(&client);
    assert!(cluster.stop().success());

    let cluster = Cluster::start(dir.path(), &[]);
    let client = Kubectl { cluster: &cluster, program };
    let get = |path: &str| client.ok(&format!("get bk nightly -o jsonpath={{{path}}}"));
    assert_eq!((get(".spec.mode"), get(".status.copies")), ("Changes".to_owned(), "2".to_owned()));
    client.ok(&format!("apply --server-side --force-conflicts -f {OPERATOR}"));
    goes_with_its_objects(&client);
}

fn shows_and_explains(client: &Kubectl<'_>) {
    let table = client.ok("get bk -o wide");
    let (head, row) = table.split_once('\n').unwrap();
    assert_eq!(words(head), ["NAME", "SCHEDULE", "READY", "VOLUMES", "AGE"]);
    assert!(row.starts_with("nightly   0 3 * * *") && row.contains("data"), "{table}");
    let get = |path: &str| client.ok(&format!("get backups.storage.example.com nightly -o jsonpath={{{path}}}"));
    assert_eq!((get(".spec.copies"), get(".spec.volumes[0].path")), ("3".to_owned(), "/".to_owned()));
    assert_eq!(get(".spec.template"), r#"{"anything":["goes",{"here":1}]}"#);
    assert!(client.ok("get storage-example -A").contains("nightly"));
    let by_field = client.cluster.ok(&client.program, &["get", "bk", "--field-selector", "spec.schedule=never"]);
    assert_eq!(by_field, "");
    let explained = client.ok("explain backup.spec.schedule");
    assert!(explained.contains("When a copy is made, as in cron."), "{explained}");
    let old = client.cluster.run(&client.program, &words("get backups.v1alpha1.storage.example.com nightly -o yaml"));
    assert!(text(&old.stdout).contains("apiVersion: storage.example.com/v1alpha1"));
    assert!(text(&old.stderr).contains("storage.example.com/v1alpha1 Backup is deprecated"), "{}", text(&old.stderr));
}

fn changes(client: &Kubectl<'_>) {
    client.ok("label bk nightly a=b");
    client.ok(r#"patch bk nightly --type=merge -p {"spec":{"mode":"Changes"}}"#);
    client.ok("scale bk nightly --replicas=2");
    let status = r#"{"status":{"copies":2,"conditions":[{"type":"Ready","status":"True"}]}}"#;
    client.ok(&format!("patch bk nightly --subresource=status --type=merge -p {status}"));
    client.ok("wait --for=condition=Ready bk/nightly --timeout=10s");
    assert_eq!(client.ok("get bk nightly -o jsonpath={.spec.copies}/{.metadata.generation}"), "2/3");
    assert_eq!(client.ok("get bk nightly -o jsonpath={.status.copies}"), "2");
}

fn refuses(client: &Kubectl<'_>) {
    let of = |spec: &str| {
        let manifest = format!(
            "apiVersion: storage.example.com/v1\nkind: Backup\nmetadata: {{name: bad, namespace: default}}\nspec: {spec}\n"
        );
        client.refused(&format!("apply -f {}", client.cluster.manifest("bad.yaml", &manifest)))
    };
    let said = of("{schedule: '0 3 * * *', mode: Some, copies: -1}");
    assert!(said.contains("spec.mode: Unsupported value: \"Some\": supported values: \"Full\", \"Changes\""), "{said}");
    assert!(said.contains("spec.copies in body should be greater than or equal to 0"), "{said}");
    let said = of("{schedule: '0 3 * * *', modus: Full}");
    assert!(said.contains("unknown field \"spec.modus\""), "{said}");
}

/// A definition waits for its objects, and they for whoever holds them.
fn goes_with_its_objects(client: &Kubectl<'_>) {
    client.ok(r#"patch bk nightly --type=merge -p {"metadata":{"finalizers":["example.com/keep"]}}"#);
    client.ok("delete crd backups.storage.example.com --wait=false");
    eventually(|| {
        let going = client.ok("get bk nightly -o jsonpath={.metadata.deletionTimestamp}");
        if going.is_empty() { Err("the object is not being deleted".to_owned()) } else { Ok(()) }
    });
    client.ok(r#"patch bk nightly --type=merge -p {"metadata":{"finalizers":null}}"#);
    client.ok("wait --for=delete crd/backups.storage.example.com --timeout=30s");
    client.refused("get bk");
}
