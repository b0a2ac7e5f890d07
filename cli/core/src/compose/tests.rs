use super::status::{self, Progress};
use super::*;
use dhow_types::Time;
use serde_json::{Value as Tree, json};
use std::collections::BTreeSet;

/// Converts the project in `/shop`, which has these files. The registry has only the image `app`.
fn plan(files: &[(&str, &str)], services: &[&str], profiles: &[&str]) -> Result<Plan, String> {
    let read = |path: &Path| {
        let Ok(path) = path.strip_prefix("/shop") else { return Ok(Entry::Missing) };
        if let Some((_, text)) = files.iter().find(|(name, _)| Path::new(name) == path) {
            return Ok(Entry::File(text.as_bytes().to_vec()));
        }
        let below = files.iter().filter_map(|(name, _)| Path::new(name).strip_prefix(path).ok()?.iter().next());
        let names: BTreeSet<_> = below.map(|name| name.to_string_lossy().into_owned()).collect();
        Ok(if names.is_empty() {
            Entry::Missing
        } else {
            Entry::Directory(Listing { names: names.into_iter().collect(), ..Listing::default() })
        })
    };
    let sources = Sources {
        directory: "/shop".into(),
        files: Vec::new(),
        env_files: Vec::new(),
        name: None,
        project_directory: None,
        environment: [("SHELL_VARIABLE".to_owned(), "shell".to_owned())].into(),
        read: &read,
    };
    let owned = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>();
    let selection = Selection { services: &owned(services), profiles: &owned(profiles), is_pushed: &|it| it == "app" };
    let project = load(&sources).map_err(|err| err.to_string())?;
    convert(&project, &selection, &read).map_err(|errors| lines(&errors))
}

fn lines(diagnostics: &[Diagnostic]) -> String {
    diagnostics.iter().map(|diagnostic| format!("{diagnostic}\n")).collect()
}

/// Converts a service `web` with these keys, next to a service `db` and a definition of each kind.
fn web(keys: &str) -> Result<Plan, String> {
    let text = format!(
        "services: {{web: {{image: app, {keys}}}, db: {{image: app}}}}\nvolumes: {{data: , old: {{external: true}}, \
         a_b: , a-b: , same: {{name: a_b}}, dotted: {{external: true, name: a.b}}, a__b: {{external: true, name: a_b}}}}\n\
         secrets: {{key: {{file: key.txt}}}}\nconfigs: {{conf: {{content: $A}}}}\nnetworks: {{back: }}"
    );
    let files = [("key.txt", "k"), ("site/a/b.txt", "b"), (".env", "A=dotenv"), ("web.env", "A=file\nB=$A\nC=c")];
    plan(&[&files[..], &[("compose.yaml", &text)]].concat(), &[], &[])
}

fn objects(plan: &Plan) -> Tree {
    let key = |object: &Tree| format!("{}.{}", object["kind"], object["metadata"]["name"]).replace('"', "");
    plan.all_objects().map(|object| (key(object), object.clone())).collect()
}

#[test]
fn keys_become_fields() {
    for (keys, pointer, expected) in [
        ("command: a 'b c' x#y $$(D)", "CONTAINER/args", json!(["a", "b c", "x#y", "$$(D)"])),
        ("entrypoint: [a, 1]", "CONTAINER/command", json!(["a", "1"])),
        ("environment: {A: no}", "CONTAINER/env", json!([{"name": "A", "value": "no"}])),
        (
            "environment: [SHELL_VARIABLE, UNSET]",
            "CONTAINER/env",
            json!([{"name": "SHELL_VARIABLE", "value": "shell"}]),
        ),
        (
            "env_file: web.env, environment: [A=own, C]",
            "CONTAINER/env",
            json!([{"name": "A", "value": "own"}, {"name": "B", "value": "dotenv"}]),
        ),
        (
            "mem_limit: 1.5g",
            "CONTAINER/resources",
            json!({"requests": {"memory": "0"}, "limits": {"memory": "1536Mi"}}),
        ),
        ("deploy: {resources: {limits: {cpus: '0.5'}}}", "CONTAINER/resources/limits/cpu", json!("500m")),
        ("deploy: {replicas: '${N:-3}'}", "/Deployment.web/spec/replicas", json!(3)),
        ("restart: on-failure:2", "/Job.web/spec/backoffLimit", json!(2)),
        ("depends_on: {db: {condition: service_completed_successfully}}", "/Job.db/spec/backoffLimit", json!(0)),
        (
            "healthcheck: {test: check, interval: 1m30s}",
            "CONTAINER/readinessProbe",
            json!({"exec": {"command": ["sh", "-c", "check"]}, "periodSeconds": 90, "timeoutSeconds": 30, "failureThreshold": 3}),
        ),
        ("healthcheck: {test: [NONE]}", "CONTAINER/readinessProbe", Tree::Null),
        (
            "ports: ['53-54:63-64/udp']",
            "/Service.web-published/spec/ports/1",
            json!({"name": "udp-54", "port": 54, "targetPort": 64, "protocol": "UDP"}),
        ),
        ("ports: ['[::1]:81:80']", "CONTAINER/ports/0/hostIP", json!("::1")),
        ("ports: ['[::1]:81:80']", "/Service.web-published", Tree::Null),
        ("ports: [80]", "/Service.web-node-ports/spec/type", json!("NodePort")),
        ("ports: ['81:80']", "/Service.web-published/spec/allocateLoadBalancerNodePorts", json!(false)),
        ("ports: ['81:80', '0.0.0.0:81:80']", "/Service.web-published/spec/ports/1", Tree::Null),
        ("ports: ['127.0.0.1:81:80', '[::1]:81:80']", "CONTAINER/ports/1/hostIP", json!("::1")),
        ("networks: [back], ports: ['127.0.0.1:81:80']", "/NetworkPolicy.web/spec/ingress/1", Tree::Null),
        (
            "networks: [back], ports: ['[::1]:81:80', '83:82']",
            "/NetworkPolicy.web/spec/ingress/1",
            json!({"ports": [{"port": 82, "protocol": "TCP"}]}),
        ),
        ("volumes: ['dotted:/d']", "POD/volumes/0/persistentVolumeClaim/claimName", json!("a.b")),
        ("volumes: ['a_b:/d', 'same:/e']", "POD/volumes/1/persistentVolumeClaim/claimName", json!("a-b")),
        (
            "hostname: db",
            "/Service.db/spec/selector",
            json!({PROJECT_LABEL: "shop", "compose-name.dhow.dev/db": "true"}),
        ),
        (
            "networks: {default: {aliases: [db]}}",
            "/Deployment.db/spec/template/metadata/labels/compose-name.dhow.dev~1db",
            json!("true"),
        ),
        ("volumes: [/d], scale: 2, restart: 'no'", "/Job.web/spec/completions", json!(1)),
        ("volumes: [/d], scale: 101", "POD/volumes/0/emptyDir", json!({})),
        ("expose: [4223]", "CONTAINER/ports", Tree::Null),
        ("links: ['db:store']", "/Service.store/spec/selector/dhow.dev~1compose-service", json!("db")),
        (
            "networks: [back]",
            "/NetworkPolicy.db/spec/ingress/0/from/0/podSelector/matchExpressions/0/values",
            json!(["db"]),
        ),
        ("networks: [back, default]", "/NetworkPolicy.db", Tree::Null),
        (
            "volumes: ['/data', 'data:/d:ro']",
            "CONTAINER/volumeMounts/0",
            json!({"name": "data", "mountPath": "/d", "readOnly": true}),
        ),
        ("volumes: ['old:/d']", "/PersistentVolumeClaim.old", Tree::Null),
        ("volumes: ['./site:/www:ro']", "POD/volumes/0/configMap/items/0/path", json!("a/b.txt")),
        ("volumes: ['./.env:/app/.env:ro']", "POD/volumes/0/configMap", Tree::Null),
        ("volumes: ['./web.env:/a:ro']", "POD/volumes/0/secret/secretName", json!("web.bind-0")),
        ("secrets: [key]", "/Secret.key/data", json!({"key": "aw=="})),
        ("secrets: [{source: key, target: k}]", "CONTAINER/volumeMounts/0/mountPath", json!("/run/secrets/k")),
        ("configs: [conf]", "/ConfigMap.conf/data", json!({"conf": "dotenv"})),
        ("x-dhow-external: localhost", "/Service.web/spec/externalName", json!("host.dhow.internal")),
        ("x-dhow-external: 192.0.2.1", "/Deployment.db/spec/template/spec/hostAliases/0/hostnames", json!(["web"])),
    ] {
        let pointer =
            pointer.replace("CONTAINER", "POD/containers/0").replace("POD", "/Deployment.web/spec/template/spec");
        let all = objects(&web(keys).unwrap_or_else(|err| panic!("{keys}: {err}")));
        assert_eq!(all.pointer(&pointer).unwrap_or(&Tree::Null), &expected, "{keys}");
    }
}

#[test]
fn faults_are_named_with_their_paths() {
    for (keys, says) in [
        ("portz: []", "services.web.portz: this key is not supported"),
        ("deploy: {resources: {limits: {gpu: 1}}}", "services.web.deploy.resources.limits.gpu: this key"),
        ("ports: [{target: 1, publish: 2}]", "services.web.ports[0].publish: this key"),
        ("network_mode: host", "services.web.network_mode: this key is not supported: the cluster assigns"),
        ("x-dhow-externl: a", "services.web.x-dhow-externl: this key"),
        ("x-dhow-external: 'db:5432'", "without a port"),
        ("ports: ['1-3:1-2']", "the ranges differ"),
        ("ports: [70000]", "`70000` is not a port"),
        ("ports: ['1-1000', '2000-3000']", "at most 1024 ports"),
        ("ports: ['1-65535']", "at most 1024 ports"),
        ("ports: ['127.0.0.1:1:1'], scale: 2", "only one replica"),
        ("ports: ['81:80', '81:82']", "services.web.ports: port 81 is already published by `web`"),
        ("ports: ['81:80', '127.0.0.1:81:80']", "port 81 is already published"),
        ("ports: ['127.0.0.1:81:4223']", "services.web.ports[0]: port 4223 is for messages"),
        ("volumes: ['a_b:/d', 'a-b:/e']", "both become the PersistentVolumeClaim `a-b`"),
        ("volumes: ['a__b:/d', 'a-b:/e']", "`a-b` is both external and the project's"),
        ("mem_limit: lots", "services.web.mem_limit: expected a size"),
        ("healthcheck: 3", "services.web.healthcheck: expected a map"),
        ("environment: [{A: b}]", "services.web.environment: expected a map, or a list of strings"),
        ("command: a 'b", "balanced quotes"),
        ("command: '${X:?set X}'", "services.web.command: required variable `X` is missing a value: set X"),
        ("image: again", "line 1: `image` is already set in line 1"),
        ("env_file: no.env", "/shop/no.env: no such file"),
        ("volumes: ['other:/d']", "`other` is not defined in the top-level `volumes`"),
        ("volumes: ['./none:/d']", "use a named volume"),
        ("depends_on: [web]", "depend on each other: web -> web"),
        ("depends_on: [nobody]", "there is no service `nobody`"),
        ("depends_on: {db: {condition: service_healthy}}", "needs a `healthcheck`"),
        ("extends: web", "in a cycle"),
        ("container_name: db", "both become the Service `db`"),
        ("platform: linux/amd64", "add `x-dhow-external: HOST`"),
        ("build: {dockerfile: a}", "services.web.build: `/shop` is built with a Dockerfile"),
    ] {
        let errors = web(keys).err().unwrap_or_else(|| panic!("{keys} was accepted"));
        assert!(errors.contains(says), "{keys}: {errors}");
    }
    let text =
        "services: {a: {image: 'postgres:17'}, b: {image: app, secrets: [s]}}\nsecrets: {s: {content: a, z: 1}}\nz: 1";
    let errors = plan(&[("compose.yaml", text)], &[], &[]).unwrap_err();
    for says in ["services.a.image: `postgres:17` is not in the cluster's registry", "\nsecrets.s.z: ", "\nz: "] {
        assert!(errors.contains(says), "{errors}");
    }
    let warnings = lines(&web("user: root, command: $NONE, x-other: 1").unwrap().warnings);
    let expected = "$NONE: the variable is not set; using an empty string\n\
                    services.web.user: ignored: WebAssembly has no users, file modes or Linux privileges\n";
    assert_eq!(warnings, expected);
    for (restart, warns) in [("always", true), ("'no'", false)] {
        let plan = web(&format!("restart: {restart}, deploy: {{restart_policy: {{condition: none}}}}")).unwrap();
        assert_eq!(lines(&plan.warnings).contains("services.web.restart: ignored: `deploy.restart_policy`"), warns);
    }
}

#[test]
fn aliases_and_policies_do_not_depend_on_the_selection() {
    let text =
        "services: {web: {image: app, links: ['db:database']}, db: {image: app}, far: {x-dhow-external: 192.0.2.1},
        guest: {image: app, networks: [other]}, off: {profiles: [off], ports: [{target: bad}]}}\nnetworks: {other: }";
    let [all, part] = [&[][..], &["db"]].map(|names| objects(&plan(&[("compose.yaml", text)], names, &[]).unwrap()));
    for key in ["Service.database", "Deployment.db", "NetworkPolicy.web", "NetworkPolicy.guest", "NetworkPolicy.off"] {
        assert!(part[key].is_object() && part[key] == all[key], "{key}: {}", part[key]);
    }
}

#[test]
fn services_of_inactive_profiles_add_no_aliases() {
    let text = "services: {web: {image: app, links: ['db:database']}, db: {image: app}, other: {image: app}, \
        test: {image: app, profiles: [test], links: ['other:database']}, \
        remote: {profiles: [prod], x-dhow-external: 192.0.2.1, networks: {default: {aliases: [store]}}}}";
    for (profiles, address) in [(&[][..], Tree::Null), (&["prod"], json!("192.0.2.1"))] {
        let objects = objects(&plan(&[("compose.yaml", text)], &["web"], profiles).unwrap());
        assert_eq!(objects["Deployment.web"]["spec"]["template"]["spec"]["hostAliases"][0]["ip"], address);
        assert_eq!(objects["Service.database"]["spec"]["selector"][SERVICE_LABEL], "db");
    }
}

#[test]
fn every_spelling_gives_the_same_objects() {
    let short = "services:\n  web:\n    image: app\n    ports: ['81:80']\n    environment: [A=1, B=2]\n    \
                 volumes: ['data:/d']\n    command: a b\nvolumes:\n  data:\n";
    let long = "services: {web: {image: app, ports: [{target: 80, published: 81}], environment: {B: 2, A: 1},
        volumes: [{type: volume, source: data, target: /d/}], command: [a, b]}}\nvolumes: {data: {}}";
    let anchors = format!("x-a: &a {{image: other, command: a b}}\n{}", short.replace("command: a b", "<<: *a"));
    let windows = format!("\u{feff}{}", short.replace("A=1", "A=$ONE").replace('\n', "\r\n"));
    let base = "services: {web: {image: app, ports: [1], environment: {A: 0, B: 2, C: 3}, volumes: [/d], command: [c], \
                tty: true}}";
    let changes = "services: {web: {ports: !override ['81:80'], environment: {A: 1, C: !reset null}, \
                   volumes: ['data:/d'], command: [a, b], tty: !reset true}}\nvolumes: {data: }";
    let extending = changes.replace("web: {", "web: {extends: {file: lib/base.yaml, service: web}, ");
    let expected = objects(&plan(&[("compose.yaml", short)], &[], &[]).unwrap());
    for files in [
        &[("docker-compose.yml", long)][..],
        &[("compose.yaml", &anchors)],
        &[("compose.yaml", &windows), (".env", "\u{feff}ONE=1\r\n")],
        &[("compose.yaml", base), ("compose.override.yaml", changes)],
        &[("compose.yaml", &extending), ("lib/base.yaml", base)],
    ] {
        assert_eq!(objects(&plan(files, &[], &[]).unwrap()), expected, "{files:?}");
    }
}

#[test]
fn profiles_and_names_select_services_after_their_dependencies() {
    let text = "services: {baz: {image: app, profiles: [test], depends_on: [bar]}, foo: {image: app},
        bar: {image: app, profiles: [test]}, zot: {image: app, profiles: [debug], depends_on: [bar]}}";
    let disabled = "services.zot.depends_on.bar: the service `bar` is not enabled: add its profile with `--profile`\n";
    for (services, profiles, expected) in [
        (&[][..], &[][..], "foo"),
        (&[], &["test"], "bar baz foo"),
        (&[], &["*"], "bar baz foo zot"),
        (&["baz"], &[], "bar baz"),
        (&["zot"], &["test"], "bar zot"),
        (&["zot"], &[], disabled),
    ] {
        let selected = plan(&[("compose.yaml", text)], services, profiles).map(|plan| plan.selected.join(" "));
        assert_eq!(selected.unwrap_or_else(|errors| errors), expected);
    }
}

#[test]
fn a_changed_secret_restarts_its_service_and_those_that_ask_for_it() {
    let text = "services: {a: {image: app, secrets: [s]}, b: {image: app, depends_on: {a: {restart: true}}},
        c: {image: app, depends_on: [a]}}\nsecrets: {s: {file: s}}";
    let [old, new] = ["1", "2"].map(|secret| plan(&[("compose.yaml", text), ("s", secret)], &[], &[]).unwrap());
    let changed: Vec<_> =
        old.services.iter().zip(&new.services).map(|(old, new)| old.workload != new.workload).collect();
    assert_eq!(changed, [true, true, false]);
}

#[test]
fn an_anonymous_volume_follows_its_path_and_one_detached_claim_is_kept() {
    let claims = |keys: &str, existing: &[Tree]| {
        let mut service = web(keys).unwrap().services.remove(0);
        service.attach(existing);
        service.objects.into_iter().filter(|it| it["kind"] == "PersistentVolumeClaim").collect::<Vec<_>>()
    };
    let mut all = claims("volumes: [/a/data]", &[]);
    let more = claims("volumes: [/b/data, /a/data], scale: 2", &all);
    let name = |claim: &Tree| dhow_api::meta::name(claim).to_owned();
    assert_eq!((&more[1], more.iter().map(name).collect::<BTreeSet<_>>().len()), (&all[0], 4));

    all[0]["metadata"]["annotations"][anonymous::DETACHED_ANNOTATION] = json!("true");
    assert_eq!(anonymous::to_detach(&all, |_| true), Vec::<String>::new());
    all.extend(claims("volumes: [/a/data]", &all));
    assert_ne!(name(&all[0]), name(&all[1]));
    assert_eq!(claims("volumes: [/a/data]", &all[1..]), all[1..]);
    assert_eq!(anonymous::to_detach(&all, |service| service == "db"), Vec::<String>::new());
    assert_eq!(anonymous::to_detach(&all, |service| service == "web"), [name(&all[1])]);
}

#[test]
fn a_volume_is_linked_only_if_it_is_one_plain_directory() {
    let wanted = web("volumes: ['data:/d', 'same:/e']").unwrap().shared;
    assert_eq!(wanted.iter().map(|it| &it.name).collect::<Vec<_>>(), ["a_b"]);
    let volume = |name: &str, driver: &str, handle: &str| {
        let metadata = json!({"name": name, "annotations": {VOLUME_ANNOTATION: "a_b"}});
        json!({"metadata": metadata, "spec": {"csi": {"driver": format!("dhow.dev/{driver}"), "volumeHandle": handle}}})
    };
    let mut moved = volume("a", "local", "1");
    moved["metadata"]["annotations"][dhow_replication::RECORD_ANNOTATION] = json!("{}");
    for (volumes, expected) in [
        (vec![], "Ok(None)"),
        (vec![volume("a", "local", "1"), volume("b", "local", "1")], "Ok(Some("),
        (vec![volume("a", "local", "1"), volume("b", "local", "2")], "different volumes named `a_b`"),
        (vec![volume("a", "replicated", "1")], "is replicated"),
        (vec![moved], "was moved"),
    ] {
        let source = format!("{:?}", wanted.first().unwrap().source(&volumes));
        assert!(source.contains(expected), "{source}");
    }
}

#[test]
fn the_state_of_a_pod_decides_a_condition() {
    let plan = web("healthcheck: {test: a, interval: 1s, timeout: 1s, retries: 1}").unwrap();
    let service = &plan.services[0];
    let running = |since: i64| json!({"running": {"startedAt": Time::from_secs(since).to_rfc3339()}});
    for (condition, container, expected) in [
        (Condition::Started, json!({"state": running(99)}), "Reached"),
        (Condition::Healthy, json!({"state": running(99)}), "Pending"),
        (Condition::Healthy, json!({"state": running(99), "ready": true}), "Reached"),
        (Condition::Healthy, json!({"state": running(90)}), "is unhealthy"),
        (Condition::Healthy, json!({"lastState": {"terminated": {"exitCode": 3}}}), "exited with code 3"),
        (Condition::Started, json!({"state": {"waiting": {"reason": "ErrImagePull"}}}), "x-dhow-external"),
    ] {
        let mut pod = service.workload["spec"]["template"].clone();
        pod["status"]["containerStatuses"] = json!([container]);
        let progress = |pod: &Tree| {
            status::progress(service, condition, &Tree::Null, std::slice::from_ref(pod), Time::from_secs(100))
        };
        assert!(format!("{:?}", progress(&pod)).contains(expected), "{container}: {:?}", progress(&pod));
        pod["metadata"]["annotations"][HASH_ANNOTATION] = json!("earlier");
        assert_eq!(progress(&pod), Progress::Pending(None));
    }
}

#[test]
fn an_external_name_never_leads_to_the_port_of_another_service() {
    let convert = |ports: &[u16]| {
        let service = |port: &u16| format!("db{port}: {{ports: ['{port}:5432'], x-dhow-external: localhost}}");
        let text = format!("services: {{{}}}", ports.iter().map(service).collect::<Vec<_>>().join(", "));
        plan(&[("compose.yaml", text.as_str())], &[], &[])
    };
    let (before, after) = (convert(&[5434]).unwrap(), convert(&[5433, 5434]).unwrap());
    assert!(!before.host_ports.is_empty() && before.host_ports.is_subset(&after.host_ports));
    assert!(convert(&[5433, 5687]).unwrap_err().contains("ports 5433 and 5687 would share an address"));
}

#[test]
fn the_resolved_variables_of_all_enabled_services_open_ports() {
    let files = [
        ("compose.yaml", "services: {web: {image: app, env_file: web.env, environment: [B=b, C]}, db: {image: app}}"),
        ("web.env", "A=host.dhow.internal:1\nB=host.dhow.internal:2\n# D=host.dhow.internal:4"),
        (".env", "C=host.dhow.internal:3\nE=host.dhow.internal:5"),
    ];
    let ports = plan(&files, &["db"], &[]).unwrap().host_ports;
    assert_eq!(ports.iter().map(|port| port.machine).collect::<Vec<_>>(), [1, 3]);
}
