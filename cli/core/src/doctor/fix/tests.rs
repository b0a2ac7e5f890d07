use super::*;
use crate::doctor::plan::Plan;

const DEPLOYMENT: &str = "\
apiVersion: apps/v1
kind: Deployment
metadata: {name: a}
spec:
  selector: {matchLabels: {app: a}}
  template:
    metadata: {labels: {app: a}}
    spec:
      containers:
        - name: a # mine
          image: a
";
const PORT: &str = "          ports:\n            - name: http\n              containerPort: 8080\n";
const SERVICE: &str = "\
---
apiVersion: v1
kind: Service
metadata: {name: a}
spec:
  selector: {app: a}
  ports:
    - {name: http, port: 80, targetPort: http}
";
const MIGRATION: &str = "\
---
apiVersion: batch/v1
kind: Job
metadata: {name: m, annotations: {dhow.dev/before-rollout: 'true'}}
spec:
  template:
    spec:
      restartPolicy: Never
      containers:
      - name: m
        image: a
";

/// `did` lists the addresses on which the first workload listens, and the files that it writes.
fn fix(files: &BTreeMap<String, String>, did: &str) -> Fix {
    let objects: Vec<_> = files.values().flat_map(|text| yaml::read(text).unwrap()).collect();
    let packed = vec!["/app/main.js".to_owned()];
    let programs =
        [Program { name: "a".into(), image: "a".into(), packed, guessed_ports: vec![8080], is_handler: false }];
    let plan = Plan::new(&objects, &programs);
    let mut seen: Vec<_> = plan.runs.iter().map(|run| (run, Observation::default())).collect();
    seen[0].1.listeners = did.split(' ').filter_map(|it| it.parse().ok()).collect();
    seen[0].1.unsaved_files = did.split(' ').filter(|it| it.starts_with('/')).map(str::to_owned).collect();
    Fix::new(files, &seen, &programs)
}

#[test]
fn what_was_seen_is_added_once() {
    let other = format!("---\n{}", DEPLOYMENT.replace("{name: a}", "{name: b}"));
    let public = format!("{SERVICE}  type: NodePort\n");
    let mount = "- {name: claim, mountPath: /app/data, subPath: files/app/data}";
    let claim = "--- \n{kind: PersistentVolumeClaim, metadata: {name: a}}";
    // The text after the Deployment, what its program did, and how often the difference has each text.
    for (more, did, expected) in [
        (&[][..], "[::]:3000", &[("{name: http, containerPort: 3000}", 1), ("kind: Service", 1), ("tcpSocket", 1)][..]),
        (&[], "127.0.0.1:3000 [::]:40000 /app/a.db /app/tmp/a /var/log/a/b", &[("+", 0)]),
        (&[PORT, SERVICE], "[::]:3000", &[("-               containerPort: 8080\n+", 1), ("+", 1)]),
        (&[PORT, SERVICE], "[::]:8080 [::]:9100", &[("containerPort: 9100}", 1), ("targetPort: tcp-9100}", 1)]),
        (&[PORT, public.as_str()], "[::]:8080 [::]:9100", &[("containerPort: 9100}", 1), ("+", 1)]),
        (&[PORT], "[::]:8080 [::]:9100", &[("+", 1)]),
        (&[MIGRATION], "/app/data/1/a /app/data/b", &[(mount, 2), ("Recreate", 1), ("kind: PersistentVolumeClaim", 1)]),
        (&[other.as_str()], "/data/a", &[("mountPath", 1)]),
        (&[claim], "/data/a", &[("claimName: a-files", 1)]),
    ] {
        let mut files = BTreeMap::from([("k8s/a.yaml".to_owned(), format!("{DEPLOYMENT}{}", more.concat()))]);
        let first = fix(&files, did);
        let difference: String = first.changed_files().map(|(_, _, difference)| difference).collect();
        for (text, count) in expected {
            assert_eq!(difference.matches(text).count(), *count, "{did}: {text}\n{difference}");
        }
        files.extend(first.changed_files().map(|(path, text, _)| (path.to_owned(), text)));
        let second = fix(&files, did);
        assert!(files["k8s/a.yaml"].contains("# mine") && second.added.is_empty() && second.left.is_empty(), "{did}");
    }
}

#[test]
fn an_unsafe_edit_is_left_to_the_user() {
    let with = |more: &str| format!("{DEPLOYMENT}{more}");
    let autoscaler = "--- \n{kind: HorizontalPodAutoscaler, spec: {scaleTargetRef: {name: a}}}";
    for (text, did, says) in [
        (with("      volumes: []\n"), "/data/a", "under `spec.template.spec.containers[0]`\nvolumeMounts:\n  - {name"),
        (with("  replicas: 2\n"), "/data/a", "several replicas"),
        (with(autoscaler), "/data/a", "several replicas"),
        (with(&PORT.replace("8080", "9090")), "[::]:3000", "change port 9090"),
        (with(&PORT.replace("8080", "8080 # mine")), "[::]:3000", "containerPort: 3000"),
        (with(PORT) + "          livenessProbe: {tcpSocket: {port: 8080}}\n", "[::]:3000", "change port 8080"),
        (with(PORT) + &SERVICE.replace("targetPort: http", "targetPort: 8080"), "[::]:3000", "change port 8080"),
        (DEPLOYMENT.replace("{name: a}", "{name: b}"), "[::]:6060 /data/a", "deployment/b does not declare port 6060"),
    ] {
        let fix = fix(&BTreeMap::from([("k8s/a.yaml".to_owned(), text)]), did);
        assert!(fix.changed_files().count() == 0 && fix.left[0].contains(says), "{:?}", fix.left);
    }
}
