//! Tests `dhow compose` against a cluster.

use crate::harness::{Cluster, DHOW, eventually, http_get, text};
use dhow_testing::{ChildExt as _, Process};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::path::Path;

/// `check` runs once `my_web` is healthy, which needs the file that `prepare` writes before it.
const SHOP: &str = r#"
name: shop
services:
  check:
    image: dhow.dev/toolbox
    restart: "no"
    command:
      - sh
      - -c
      - >-
        echo "$$TEXT"; cat /run/secrets/key /data/runs; wget -qO- http://my_web:81/by-name;
        wget -qO- http://db:5432/; wget -qO- http://hidden:8080/ || echo isolated
    environment: {TEXT: "$$(A) no", A: a}
    secrets: [key]
    volumes: ["data:/data"]
    depends_on:
      my_web: {condition: service_healthy}
      hidden: {condition: service_started}
      db: {condition: service_healthy}
  my_web:
    image: hello:1
    ports: ["$WEB_PORT:81"]
    deploy: {replicas: 2}
    volumes: ["data:/data"]
    healthcheck: {test: "test -n \"$$(cat /data/runs)\" && curl -f http://localhost:81/", interval: 1s}
    depends_on:
      prepare: {condition: service_completed_successfully}
  prepare:
    image: dhow.dev/toolbox
    command: sh -c 'printf run, >> /data/runs'
    volumes: ["data:/data"]
  hidden: {image: "hello:1", networks: [other]}
  db: {image: "postgres:17", x-dhow-external: localhost, ports: ["$DB_PORT:5432"]}
volumes: {data: }
networks: {other: }
secrets: {key: {environment: KEY}}
"#;

const FOREIGN: &str = "{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {ports: [{port: 1}]}}";

#[test]
fn a_changed_file_keeps_ports_networks_and_external_objects() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    cluster.dhow(&["push", "samples/hello-http/hello-http.wasm", "hello:1"]);
    let (ip, busy) = (cluster.address(), TcpListener::bind((cluster.address(), 0)).unwrap());
    let free = [(); 2].map(|()| TcpListener::bind((ip, 0)).unwrap());
    let [open, private] = free.map(|listener| listener.local_addr().unwrap());
    let write = |port: &str, keys: &str, guest: &str, definitions: &str| {
        let web = format!("web: {{image: 'hello:1', ports: ['{port}:8080'], {keys}}}");
        let text = format!("name: edit\nservices: {{{web}, {guest}}}\nnetworks: {{other: }}\n{definitions}");
        cluster.manifest("compose.yaml", &text)
    };
    let (port, mounts) = (open.port().to_string(), "volumes: ['a:/a', 'b_1:/b'], secrets: [old, kept]");
    let guest =
        |port: &str| format!("guest: {{image: 'hello:1', networks: [other], secrets: [own], ports: ['{port}:8080']}}");
    let (bound, unbound) = (guest(&private.to_string()), guest(&private.port().to_string()));
    let owned = "volumes: {a: , b_1: , b-1: }\nsecrets: {old: {content: a}, kept: {content: a}, own: {content: a}}";
    let file = write(&port, mounts, &bound, owned);
    let compose = |words: &str| cluster.dhow(&[vec!["compose", "-f", &file], words.split(' ').collect()].concat());
    let names = |kinds: &str| {
        let names = cluster.dhow(&["get", kinds, "-n", "edit", "-o", "name"]);
        names.lines().map(|line| line.rsplit('/').next().unwrap()).collect::<Vec<_>>().join(" ")
    };

    compose("up -d guest");
    assert_eq!(names("networkpolicies"), "guest web");
    compose("up -d");
    assert!(!cluster.dhow(&["get", "service/web-published", "-n", "edit", "-o", "yaml"]).contains("nodePort"));
    for (port, keys, guest, says) in [
        (&busy.local_addr().unwrap().port().to_string(), mounts, &bound, "it is in use"),
        (&open.to_string(), mounts, &bound, "run `dhow compose down` first"),
        (&port, mounts, &unbound, "run `dhow compose down` first"),
        // The address is reserved for documentation. It is only bound, never contacted.
        (&format!("192.0.2.1:{port}"), mounts, &bound, "does not have the address 192.0.2.1"),
        (&port, "volumes: ['b-1:/b']", &bound, "which holds the volume `b_1`"),
    ] {
        write(port, keys, guest, owned);
        let error = cluster.refused(DHOW, &["compose", "-f", &file, "up", "-d"]);
        assert!(error.contains(says), "{says}: {error}");
    }
    assert!(http_get(open, "/").contains("Hello from web-"));
    assert!(http_get(private, "/").contains("Hello from guest-"));

    // An orphan keeps the policies and its secret.
    let external = "volumes: {a: {external: true}, b_1: }\nsecrets: {kept: {external: true}}";
    write(&port, "volumes: ['a:/a']", "", external);
    compose("up -d");
    assert_eq!(names("networkpolicies,secrets"), "guest web kept own");
    compose("up -d --remove-orphans");
    assert_eq!(names("networkpolicies,secrets"), "kept");

    // `up` has released `a`, and `down` finds the others in the file.
    let external = "volumes: {b_1: {external: true}}\nsecrets: {kept: {external: true}}";
    write(&port, "hostname: '${UNSET_VARIABLE:?}'", "", external);
    assert!(cluster.refused(DHOW, &["compose", "-f", &file, "down", "-v"]).contains("omit `-v`"));
    write(&port, "", "", external);
    compose("down -v");
    assert_eq!(names("deployments,pvc,secrets"), "a b-1 kept");

    check_shared_names(&cluster);
    check_volumes(&cluster, dir.path());
}

fn check_shared_names(cluster: &Cluster) {
    let up = |blue: &str, green: &str| {
        let text = format!("services: {{blue: {{image: 'hello:1', {blue}}}, green: {{image: 'hello:1', {green}}}}}");
        cluster.dhow(&["compose", "-f", &cluster.manifest("names.yaml", &text), "-p", "names", "up", "-d"]);
    };
    up("hostname: web", "");
    up("hostname: web", "networks: {default: {aliases: [web]}}");
    eventually(|| {
        let pods = cluster.dhow(&["get", "endpoints/web", "-n", "names", "-o", "jsonpath={..targetRef.name}"]);
        if pods.contains("blue-") && pods.contains("green-") { Ok(()) } else { Err(pods) }
    });
    up("", "");
    assert_eq!(cluster.dhow(&["get", "services", "-n", "names", "-o", "name"]), "service/blue\nservice/green\n");
}

/// Follows the files of an anonymous and a named volume, from a project that an earlier release has deployed.
fn check_volumes(cluster: &Cluster, data: &Path) {
    let compose = |project: &str, variables: &str, words: &str| {
        let variables = cluster.manifest("volumes.env", &variables.replace(' ', "\n"));
        let flags =
            vec!["compose", "-f", "tests/fixtures/compose/compose.yaml", "-p", project, "--env-file", &variables];
        let output = cluster.run(DHOW, &[flags, words.split(' ').collect()].concat());
        assert!(output.status.success(), "{project} {words}: {}", text(&output.stderr));
        text(&output.stderr)
    };
    let names = |kind: &str, namespace: &str| cluster.dhow(&["get", kind, "-n", namespace, "-o", "name"]);
    // Appends to a file in each Pod, and returns the sorted contents.
    let append = |namespace: &str, file: &str, word: &str| {
        let script = format!("printf {word} >> {file}; cat {file}");
        let exec = |pod| cluster.dhow(&["exec", "-n", namespace, pod, "--", "sh", "-c", &script]);
        let pods = names("pods", namespace);
        let mut contents: Vec<_> = pods.lines().map(exec).collect();
        contents.sort();
        contents.join(" ")
    };
    let namespace = cluster.manifest("old.yaml", "{apiVersion: v1, kind: Namespace, metadata: {name: old}}");
    cluster.dhow(&["apply", "-f", &namespace]);
    cluster.dhow(&["apply", "-n", "old", "-f", "tests/fixtures/compose/released.yaml"]);
    cluster.dhow(&["rollout", "status", "-n", "old", "deployment/app"]);
    assert_eq!([append("old", "/own/f", "a"), append("old", "/team/f", "a")], ["a", "a"]);
    assert!(compose("old", "", "up -d").contains("whose files end with the next update"));
    assert_eq!(append("old", "/own/f", "b"), "ab");
    assert!(compose("old", "VERSION=2", "up -d").contains("whose files end with this update"));
    assert_eq!(append("old", "/own/f", "c"), "c");
    compose("old", "VERSION=3 SCALE=2", "up -d");
    assert_eq!(append("old", "/own/f", "d"), "cd d");
    compose("old", "VERSION=3", "up -d --renew-anon-volumes");
    assert_eq!(append("old", "/own/f", "e"), "e");

    // Reclaiming one project's link leaves the files to the others.
    compose("gone", "", "up -d");
    let link = cluster.dhow(&["get", "pvc/team-files", "-n", "gone", "-o", "jsonpath={.spec.volumeName}"]);
    let reclaimed = serde_json::json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": link.trim()},
        "spec": {"persistentVolumeReclaimPolicy": "Delete"}});
    cluster.dhow(&["apply", "-f", &cluster.manifest("link.json", &reclaimed.to_string())]);
    cluster.dhow(&["delete", "namespace", "gone"]);
    eventually(|| Some(names("pv", "old")).filter(|all| all.contains(link.trim())).map_or(Ok(()), Err));

    compose("new", "", "up -d");
    assert_eq!([append("new", "/team/f", "b"), append("old", "/team/f", "c")], ["ab", "abc"]);
    let volume = cluster.dhow(&["get", "pvc/team-files", "-n", "old", "-o", "jsonpath={.spec.volumeName}"]);
    assert!(compose("old", "", "down -v").contains("are kept for the namespace `new`"));
    assert_eq!(names("pvc", "old"), "");
    eventually(|| Some(names("pv", "old")).filter(|all| all.contains(volume.trim())).map_or(Ok(()), Err));

    append("new", "/own/f", "a");
    compose("new", "", "down");
    compose("new", "", "up -d");
    assert_eq!((append("new", "/own/f", "b").as_str(), names("pvc", "new").lines().count()), ("b", 3));
    compose("new", "", "down");
    assert_eq!(names("pvc", "new").lines().count(), 3, "only `down -v` deletes a claim");
    compose("guest", "EXTERNAL=true", "up -d");
    assert_eq!(append("guest", "/team/f", "d"), "abcd");
    cluster.dhow(&["delete", "namespace", "guest"]);
    eventually(|| Some(names("pvc", "guest")).filter(|all| !all.is_empty()).map_or(Ok(()), Err));

    let directory = data.join("nodes/dhow-1/volumes").join(volume.trim());
    assert!(directory.join("f").exists());
    compose("new", "", "down -v");
    eventually(|| {
        Some(names("pv", "new")).filter(|all| all.contains("compose-") || directory.exists()).map_or(Ok(()), Err)
    });
}

#[test]
fn a_project_starts_in_order_and_is_removed() {
    let (dir, database) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
    let database_port = database.local_addr().unwrap().port().to_string();
    std::thread::spawn(move || {
        for mut stream in database.incoming().map(Result::unwrap) {
            // `up` connects once to see whether the server is there.
            if !BufReader::new(&stream).lines().any(|line| line.unwrap().is_empty()) {
                continue;
            }
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 8\r\n\r\noutside\n").unwrap();
        }
    });
    let cluster = Cluster::start(dir.path(), &[]);
    cluster.dhow(&["push", "samples/hello-http/hello-http.wasm", "hello:1"]);
    let web = SocketAddr::new(cluster.address(), cluster.free_port());
    let file = cluster.manifest("compose.yaml", SHOP);
    cluster.manifest(".env", &format!("WEB_PORT={}\nDB_PORT={database_port}\nKEY=secret,", web.port()));
    let compose = |words: &str| cluster.dhow(&[vec!["compose", "-f", &file], words.split(' ').collect()].concat());

    assert!(compose("up -d").contains(&format!("my_web: {web}->81/tcp")));
    assert!(http_get(web, "/").contains("Hello from my-web-"));
    let log = compose("logs -f check");
    for line in ["| $(A) no\n", "| secret,run,Hello from my-web-", "/by-name\n", "| outside\n", "| isolated\n"] {
        assert!(log.contains(line), "{line}: {log}");
    }
    let table = compose("ps");
    assert_eq!((table.matches("Up (healthy)").count(), table.matches("Exited (0)").count()), (2, 2), "{table}");
    // A second `up` runs the Jobs again, with the new secret, and leaves the rest alone.
    let variables = std::fs::read_to_string(dir.path().join(".env")).unwrap();
    cluster.manifest(".env", &variables.replace("secret,", &format!("{}changed,", "x".repeat(300_000))));
    assert!(compose("up -d").contains("deployment.apps/my-web unchanged"));
    assert!(compose("logs -f check").contains("changed,run,run,Hello"));
    let taken = cluster.refused(DHOW, &["compose", "-f", &file, "-p", "second", "up", "-d"]);
    assert!(taken.contains(&format!("`my_web` cannot publish port {}/tcp: it is in use", web.port())), "{taken}");
    assert!(cluster.refused(DHOW, &["get", "namespace", "second"]).contains("not found"));

    // The volume outlasts `down`, and the namespace outlasts `down -v` while it has other objects.
    compose("down");
    assert_eq!(std::fs::read_dir(dir.path().join("host-ports/shop")).unwrap().count(), 0);
    assert_eq!(cluster.dhow(&["get", "pods,services,secrets", "-n", "shop", "-o", "name"]), "");
    compose("up -d");
    assert!(compose("logs -f check").contains("changed,run,run,run,Hello"));
    cluster.dhow(&["apply", "-n", "shop", "-f", &cluster.manifest("foreign.yaml", FOREIGN)]);
    compose("down -v");
    assert_eq!(cluster.dhow(&["get", "pods,services,pvc", "-n", "shop", "-o", "name"]), "service/web\n");

    let refused = |services: &str| {
        let file = cluster.manifest("other.yaml", &format!("services: {{{services}}}"));
        cluster.refused(DHOW, &["compose", "-f", &file, "-p", "shop", "up", "-d"])
    };
    for (services, says) in [
        ("web: {image: 'hello:1'}", "not part of the project `shop`: service/web"),
        ("db: {image: 'postgres:17'}", "services.db.image: `postgres:17` is not in the cluster's registry"),
        (
            "a: {image: dhow.dev/toolbox, command: [sh, -c, exit 1]},
             b: {image: 'hello:1', depends_on: {a: {condition: service_completed_successfully}}}",
            "`b` depends on the service `a`, which exited with code 1",
        ),
    ] {
        let errors = refused(services);
        assert!(errors.contains(says), "{errors}");
    }
    assert_eq!(cluster.dhow(&["get", "deployments", "-n", "shop", "-o", "name"]), "");
    assert!(cluster.refused(DHOW, &["apply", "-f", &file]).contains("hint: run it with `dhow compose -f"));

    // In the foreground, it prints logs until it is interrupted.
    let text = "services: {a: {image: dhow.dev/toolbox, command: [sh, -c, echo ahoy; sleep 600]}}";
    let mut up = cluster.client();
    up.args(["compose", "-f", &cluster.manifest("other.yaml", text), "-p", "attached", "up"]);
    let (mut up, lines) = Process::with_lines("dhow compose up", &mut up).unwrap();
    lines.line_with("| ahoy");
    up.signal(libc::SIGINT).unwrap();
    assert!(up.wait_in_time().unwrap().success());
    assert_eq!(cluster.dhow(&["get", "pods", "-n", "attached", "-o", "name"]), "");
    assert!(compose("-p attached down -v").contains("namespace/attached deleted"));

    // The output of `convert` runs without `up`.
    let converted = cluster.manifest("converted.yaml", &compose("convert prepare"));
    cluster.dhow(&["apply", "-f", &converted]);
    let succeeded = || cluster.dhow(&["get", "job/prepare", "-o", "jsonpath={.status.succeeded}"]);
    eventually(|| Some(succeeded()).filter(|count| count.trim() == "1").ok_or_else(succeeded));
}
