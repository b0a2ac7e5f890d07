//! Tests an Ingress with TLS and a LoadBalancer Service, and the guards of Ingresses, with `kubectl` and `curl`.

use crate::harness::{Cluster, DHOW, eventually, find_kubectl, get_once, has_programs, http_get, own_address, text};
use serde_json::{Value as Tree, json};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};

const NGINX: &str = "nginx.ingress.kubernetes.io";

fn object(cluster: &Cluster, kind: &str, name: &str) -> Tree {
    serde_json::from_str(&cluster.dhow(&["get", kind, name, "-o", "json"])).unwrap()
}

/// The addresses in a status, once there are so many.
fn addresses(cluster: &Cluster, kind: &str, name: &str, count: usize) -> Vec<SocketAddr> {
    eventually(|| {
        let tree = object(cluster, kind, name);
        let points = tree["status"]["loadBalancer"]["ingress"].as_array().cloned().unwrap_or_default();
        let all = points.iter().flat_map(|point| {
            let ports = point["ports"].as_array().cloned().unwrap_or_default();
            let ip: IpAddr = point["ip"].as_str().unwrap().parse().unwrap();
            ports
                .into_iter()
                .map(move |port| SocketAddr::new(ip, u16::try_from(port["port"].as_u64().unwrap()).unwrap()))
        });
        let all: Vec<SocketAddr> = all.collect();
        if all.len() == count { Ok(all) } else { Err(tree["status"].to_string()) }
    })
}

#[test]
fn ports_that_another_program_holds_are_a_problem_until_they_open() {
    let dir = tempfile::tempdir().unwrap();
    let ip = own_address(dir.path());
    let held = [0, 30_118].map(|port| TcpListener::bind((ip, port)).unwrap());
    let http = held[0].local_addr().unwrap();
    let flags = ["--ingress-http-port", &http.port().to_string(), "--ingress-https-port", "0"];
    let cluster = Cluster::start_without_code(dir.path(), &flags);
    let objects = "
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: NodePort, selector: {app: web}, ports: [{port: 80, nodePort: 30118}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}
";
    cluster.dhow(&["apply", "-f", &cluster.manifest("web", objects)]);
    let shows = |causes: &[&str]| {
        eventually(|| {
            let report: Tree = serde_json::from_str(&cluster.dhow(&["status", "-o", "json"])).unwrap();
            let problems = report["problems"].as_array().unwrap().iter();
            let of_nodes = problems.filter(|problem| problem["object"]["kind"] == "Node");
            let shown = of_nodes.map(Tree::to_string).find(|problem| problem.contains("Duty")).unwrap_or_default();
            let is_expected = shown.is_empty() == causes.is_empty() && causes.iter().all(|it| shown.contains(it));
            if is_expected { Ok(()) } else { Err(report["problems"].to_string()) }
        });
    };
    shows(&["DutyFailing", "Ingress port 80", "node port 30118"]);
    addresses(&cluster, "ingress", "web", 0);
    drop(held);
    shows(&[]);
    assert!(addresses(&cluster, "ingress", "web", 2).contains(&http));
}

#[test]
fn an_ingress_with_tls_leads_to_the_sample() {
    let Some((kubectl, _)) = find_kubectl() else { return };
    if !has_programs(&["curl", "openssl"]) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("access.log");
    let ports = ["--ingress-http-port", "0", "--ingress-https-port", "0"];
    let settings = ["--ingress-hsts=max-age=60", "--ingress-trusted-proxies=127.0.0.0/8,::1/128"];
    let flags = [&ports[..], &settings, &["--ingress-access-log", log.to_str().unwrap()]].concat();
    let cluster = Cluster::start_on(Ipv4Addr::LOCALHOST.into(), dir.path(), &flags);
    cluster.push_samples();
    cluster.ok(&kubectl, &["apply", "-f", &cluster.sample("samples/hello-http/hello-http.yaml")]);
    let file = |name: &str| dir.path().join(name).display().to_string();
    let (key, certificate) = (file("tls.key"), file("tls.crt"));
    let names = ["-subj", "/CN=hello.test", "-addext", "subjectAltName=DNS:hello.test"];
    let made = ["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", &key, "-out", &certificate];
    cluster.ok("openssl", &[&made[..], &names].concat());
    let (key, cert) = (format!("--key={key}"), format!("--cert={certificate}"));
    cluster.ok(&kubectl, &["create", "secret", "tls", "hello", &key, &cert]);
    cluster.ok(&kubectl, &["create", "ingress", "hello", "--rule=hello.test/*=hello-http:80,tls=hello"]);
    cluster.ok(&kubectl, &["rollout", "status", "deployment/hello-http"]);

    // One, or one of each family.
    let own = "jsonpath={.items[0].status.addresses[?(@.type==\"InternalIP\")].address}";
    let families = cluster.ok(&kubectl, &["get", "nodes", "-o", own]).split(' ').count();
    let ask = |addresses: &[SocketAddr], more: &[&str], url: &str| {
        let resolve = |at: &SocketAddr| {
            let ip = if at.is_ipv6() { format!("[{}]", at.ip()) } else { at.ip().to_string() };
            ["--resolve".to_owned(), format!("*:{}:{ip}", at.port())]
        };
        let args: Vec<String> = addresses.iter().flat_map(resolve).collect();
        let args: Vec<&str> = args.iter().map(String::as_str).chain(more.iter().copied()).collect();
        let output = cluster.run("curl", &[&["-sS", "-L", url][..], &args].concat());
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    };
    for pair in addresses(&cluster, "ingress", "hello", 2 * families).chunks(2) {
        let ask = |url: &str| ask(pair, &["--cacert", &certificate], url);
        // By plain text, and from there to the certificate's own host: `curl` checks it.
        let hello = eventually(|| ask(&format!("http://hello.test:{}/there", pair[0].port())));
        assert!(hello.contains("you asked for /there"), "{hello}");
        let status = format!("https://hello.test:{}/again", pair[1].port());
        assert!(ask(&status).unwrap().contains("you asked for /again"));
    }

    // The sample is also the authentication server, and admits every request.
    let name = "hello-http.default.svc.cluster.local";
    cluster.ok(&kubectl, &["create", "service", "externalname", "alias", "--external-name", name]);
    let auth = format!("--annotation={NGINX}/auth-url=http://{name}/check");
    cluster.ok(&kubectl, &["create", "ingress", "alias", "--rule=alias.test/*=alias:80", &auth]);
    let at = addresses(&cluster, "ingress", "alias", 2 * families)[0];
    let relayed = ["-fi", "-H", "X-Forwarded-For: 192.0.2.7", "-H", "X-Forwarded-Proto: https"];
    let answer = eventually(|| ask(&[at], &relayed, &format!("http://alias.test:{}/far", at.port())));
    assert!(answer.contains("you asked for /far") && answer.contains("security: max-age=60"), "{answer}");
    eventually(|| {
        let lines = std::fs::read_to_string(&log).unwrap();
        if lines.contains(r#""client":"192.0.2.7""#) { Ok(()) } else { Err(lines) }
    });

    let free = cluster.free_port();
    let spec = json!({"type": "LoadBalancer", "ipFamilyPolicy": "PreferDualStack", "selector": {"app": "hello-http"},
        "ports": [{"port": free, "targetPort": 8080}]});
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "balanced"}, "spec": spec});
    cluster.ok(&kubectl, &["apply", "-f", &cluster.manifest("balanced.json", &service.to_string())]);
    for balanced in addresses(&cluster, "service", "balanced", families) {
        assert_eq!(balanced.port(), free);
        assert!(http_get(balanced, "/balanced").contains("you asked for /balanced"));
    }

    // TLS that ends at the API server.
    let free = cluster.free_port();
    let sample = std::fs::read_to_string(cluster.sample("samples/network/tlsroute.yaml")).unwrap();
    let sample = sample.replace("7443", &free.to_string());
    cluster.ok(&kubectl, &["apply", "-f", &cluster.manifest("tlsroute.yaml", &sample)]);
    let (at, url) =
        (SocketAddr::new(cluster.address(), free), format!("https://kubernetes.default.svc:{free}/version"));
    let version = eventually(|| ask(&[at], &["-k"], &url));
    assert!(version.contains("gitVersion"), "{version}");
}

#[test]
fn guards_and_the_owners_of_hosts_hold_on_a_node() {
    let Some((kubectl, _)) = find_kubectl() else { return };
    let dir = tempfile::tempdir().unwrap();
    let ports = ["--ingress-http-port", "0", "--ingress-https-port", "0"];
    let cluster = Cluster::start_on(Ipv4Addr::LOCALHOST.into(), dir.path(), &ports);
    let create = |namespace: &str, name: &str, rule: &str, annotation: &str| {
        let (rule, annotation) = (format!("--rule={rule}"), format!("--annotation={NGINX}/{annotation}"));
        let output = cluster.run(&kubectl, &["-n", namespace, "create", "ingress", name, &rule, &annotation]);
        (output.status.success(), text(&output.stderr))
    };
    cluster.ok(&kubectl, &["create", "namespace", "aaa"]);
    let (is_created, warning) = create("default", "login", "x/*=web:80", "auth-snippet=deny all;");
    assert!(is_created && warning.contains("Warning:") && warning.contains("are denied"), "{warning}");
    let (is_created, refusal) = create("aaa", "canary", "x/*=web:80", "canary=true");
    assert!(!is_created && refusal.contains("belongs to namespace `default`"), "{refusal}");
    assert!(create("aaa", "blog", "x/blog*=web:80", "permanent-redirect=http://blog.test/").0);
    let at = eventually(|| {
        let port = &object(&cluster, "ingress", "login")["status"]["loadBalancer"]["ingress"][0]["ports"][0]["port"];
        let port = port.as_u64().ok_or_else(|| "no port yet".to_owned())?;
        Ok(SocketAddr::new(cluster.address(), u16::try_from(port).unwrap()))
    });
    let expect = |path: &str, part: &str| {
        eventually(|| get_once(at, path).and_then(|answer| if answer.contains(part) { Ok(()) } else { Err(answer) }));
    };
    expect("/", "this route is closed");
    expect("/blog", "location: http://blog.test/");
    cluster.ok(&kubectl, &["label", "namespace", "default", "dhow.dev/isolation=strict"]);
    expect("/blog", "this route is closed");
    eventually(|| {
        let events = cluster.ok(&kubectl, &["-n", "aaa", "get", "events"]);
        if events.contains("HostTaken") { Ok(()) } else { Err(events) }
    });
}

#[test]
fn a_guard_in_the_config_map_of_ingress_nginx_closes_the_adopted_class() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &["--ingress-http-port", "0", "--ingress-https-port", "0"]);
    let apply = |object: Tree| {
        let output = cluster.run(DHOW, &["apply", "-f", &cluster.manifest("object.json", &object.to_string())]);
        assert!(output.status.success(), "{}", text(&output.stderr));
        text(&output.stderr)
    };
    let settings = |namespace: &str| {
        let metadata = json!({"namespace": namespace, "name": "ingress-nginx-controller"});
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"global-auth-url": "http://sso"}})
    };
    let class = |name: &str| {
        let spec = json!({"controller": "dhow.dev/ingress"});
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", "metadata": {"name": name}, "spec": spec})
    };
    apply(settings("default"));
    let warning = apply(class("nginx"));
    assert!(warning.contains("no access restrictions were found"), "{warning}");
    let metadata = json!({"name": "web", "annotations": {format!("{NGINX}/permanent-redirect"): "http://open.test/"}});
    let backend = json!({"service": {"name": "kubernetes", "port": {"number": 443}}});
    let spec = json!({"ingressClassName": "nginx", "defaultBackend": backend});
    apply(json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": metadata, "spec": spec}));
    let at = eventually(|| {
        let port = &object(&cluster, "ingress", "web")["status"]["loadBalancer"]["ingress"][0]["ports"][0]["port"];
        let port = port.as_u64().ok_or_else(|| "no port yet".to_owned())?;
        Ok(SocketAddr::new(cluster.address(), u16::try_from(port).unwrap()))
    });
    let has = |text: String, part: &str| if text.contains(part) { Ok(()) } else { Err(text) };
    let status = || text(&cluster.run(DHOW, &["status"]).stdout);
    eventually(|| has(get_once(at, "/")?, "open.test"));

    apply(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "ingress-nginx"}}));
    apply(settings("ingress-nginx"));
    let why = "`global-auth-url` in ConfigMap `ingress-nginx/ingress-nginx-controller`";
    eventually(|| has(get_once(at, "/")?, "this route is closed"));
    eventually(|| has(cluster.dhow(&["get", "events"]), why));
    has(status(), why).unwrap();
    has(apply(class("nginx-internal")), why).unwrap();

    cluster.dhow(&["delete", "configmap", "ingress-nginx-controller", "-n", "ingress-nginx"]);
    eventually(|| has(get_once(at, "/")?, "open.test"));
    assert!(has(status(), "global-auth-url").is_err());
}
