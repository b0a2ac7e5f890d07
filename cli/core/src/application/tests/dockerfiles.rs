use super::*;
use serde_json::Value as Tree;

const GO: Files<'_> = &[
    GO_MOD,
    ("cmd/client/main.go", GO_SERVER),
    ("cmd/daemon/main.go", GO_SERVER),
    ("shop.yml", ""),
    ("web/a.css", ""),
    ("web/link", ""),
    ("web/fonts/a", ""),
    ("tls.key", ""),
];
const NODE: Files<'_> = &[
    ("package.json", r#"{"scripts": {"start": "node dev.js", "build": "tsc"}, "dependencies": {"red": "1"}}"#),
    ("dev.js", ""),
    ("src/main.ts", "fs.writeFileSync('dist/.hash')"),
    ("data/sample.yaml", ""),
];
const PYTHON: Files<'_> =
    &[("requirements.txt", ""), ("src/main.py", "from fastapi import FastAPI\napp = FastAPI()"), ("src/names.csv", "")];

fn with_dockerfile(project: Files<'_>, text: &str, more: Files<'_>) -> Adoption {
    adopt(&[more, &[("Dockerfile", text)], project].concat())
}

fn objects(adoption: &Adoption) -> Vec<Tree> {
    adoption.manifests.iter().map(|file| crate::yaml::read(&file.text).unwrap().remove(0)).collect()
}

/// The facts that a Dockerfile can change, without their origins.
fn summary(adoption: &Adoption) -> String {
    let facts =
        adoption.facts.iter().filter(|it| !["name", "language", "dockerfile", "server", "variables"].contains(&it.0));
    let facts = facts.map(|(label, value)| format!("{label} {}", value.split(" (").next().unwrap()));
    let objects = objects(adoption);
    let variables = objects.iter().filter_map(|object| object["data"].as_object()).flatten();
    let variables = variables.map(|(name, value)| format!("{name}={}", value.as_str().unwrap()));
    facts.chain(variables).collect::<Vec<_>>().join("; ")
}

#[test]
fn the_last_stage_is_translated() {
    let script = "#!/bin/sh\n[ \"$TOOL\" ] || TOOL=gosu\ncmd=\"python -m uvicorn main:app \\\n --port ${P} --proxy-headers\"\n\
        if [ `id -u` -eq 0 ]; then\n exec ${TOOL} app ${cmd}\nelse\n exec ${cmd}\nfi";
    let background = "#!/bin/bash\nfunction stop() {\n kill $PID\n}\n\
        /usr/local/bin/node $NODE_OPTIONS node_modules/red/red.js --dir /data $FLOWS \"${@}\" &\nPID=$!\nwait $PID";
    for (project, text, more, expected) in [
        (
            GO,
            "FROM go AS build\nCOPY . /src\nWORKDIR /src\nRUN CGO_ENABLED=0 go build -o /out/app ./cmd/daemon\nFROM scratch\n\
             COPY --from=build /out/app /bin/\nCOPY --from=build /src/shop.yml /etc/shop/config.yml\n\
             ARG P=81\nEXPOSE $P 53/udp\nENTRYPOINT [\"app\"]\nCMD [\"--config=/etc/shop/config.yml\"]",
            &[][..],
            r#"entry ./cmd/daemon; arguments ["--config=/shop.yml"]; port 81; port 53/udp; include shop.yml"#,
        ),
        (
            GO,
            "FROM a\nWORKDIR /app\nCOPY out/daemon .\nVOLUME /app/data\nENV A=b\nCMD ./daemon -a $A -b ${B:-1} $REST",
            &[],
            r#"entry ./cmd/daemon; arguments ["-a", "$(A)", "-b", "$(B)"]; directory /app; port 3000; volume /app/data; A=b; B=1"#,
        ),
        (
            GO,
            "FROM a\nWORKDIR /app\nCOPY daemon tls.key ./\nCOPY web web\nENV DB=file:/app/db/a W=/app/web\nVOLUME db\nCMD [\"/app/daemon\"]",
            &[],
            "entry ./cmd/daemon; port 3000; include web/a.css; include web/fonts/**/*; volume /db; DB=file:/db/a; W=/web",
        ),
        (
            NODE,
            "FROM node AS base\nWORKDIR /srv\nENV STATE=/srv/data PATH=/a:$PATH\nFROM base AS build\nCOPY . .\nRUN npm run build\n\
             FROM base\nCOPY --from=build /srv/dist .\nRUN mkdir -p data /var/log/a\nEXPOSE 81\n\
             CMD [\"tini\", \"--\", \"node\", \"main.js\"]\nFROM build AS dev\nCMD npm start",
            &[],
            "entry node dist/main.js; port 81; volume /app/data; STATE=/app/data",
        ),
        (
            NODE,
            "RUN mkdir /data\nCOPY dev.js /data\nENV FLOWS=a.json\nEXPOSE 1880\nENTRYPOINT [\"./start.sh\"]\nCMD [\"-v\"]",
            &[("start.sh", background)],
            "entry node node_modules/red/red.js --dir /data ${FLOWS} -v; port 1880; volume /data; FLOWS=a.json",
        ),
        (
            NODE,
            "COPY <<EOF /start\n#!/bin/sh\nexport A=1\nexec \"$@\"\nEOF\nVOLUME /code /code/dist /tmp\n\
             ENTRYPOINT [\"/start\"]\nCMD [\"node\", \"dev.js\"]",
            &[],
            "entry node dev.js; A=1",
        ),
        (
            NODE,
            "ENTRYPOINT [\"./start.sh\"]\nCMD [\"-v\"]",
            &[(
                "start.sh",
                "export URL=db://$HOST B=${B:-1}\nif [ $1 = x ]; then exec node x.js; fi\nset -- -q\nnode dev.js \"$@\"",
            )],
            "entry node dev.js -q; B=1",
        ),
        (NODE, "CMD ./wait-for.sh db -- node dev.js", &[("wait-for.sh", "exec \"${CLI[@]}\"")], "entry node dev.js"),
        (
            GO,
            "FROM a\nWORKDIR /srv\nCOPY daemon /bin/\nCMD daemon",
            &[("cmd/daemon/db.go", "import _ \"modernc.org/sqlite\"\nsql.Open(\"sqlite\", \"a.db\")")],
            "entry ./cmd/daemon; directory /srv; port 3000; volume /srv",
        ),
        (
            GO,
            "CMD daemon -a b $(cat options)",
            &[],
            r#"entry ./cmd/daemon; arguments ["-a", "b"]; directory /code; port 3000"#,
        ),
        (NODE, "CMD [\"node\", \"absent.js\"]", &[], "entry npm start"),
        (
            PYTHON,
            "FROM a\nWORKDIR /opt\nADD src/*.py ./\nRUN mkdir -p /home/app/.local/a\nENTRYPOINT [\"python\", \"./main.py\"]",
            &[],
            "entry python -m main; directory /app/src; port 8080; volume /home/app/.local/a; HOME=/home/app",
        ),
        (
            PYTHON,
            "FROM a\nENV TOOL=gosu P=81\nWORKDIR /app\nCOPY src src\nCOPY start.sh /\nENTRYPOINT /start.sh",
            &[("start.sh", script)],
            "entry uvicorn main:app --proxy-headers --host 0.0.0.0 --port $PORT; port 81; include src/**/*; P=81; TOOL=gosu",
        ),
        (
            PYTHON,
            "COPY src/names.csv ../../secret link ./\nCMD python src/main.py",
            &[(".dockerignore", "**/*.csv"), ("link", "")],
            "entry python src/main.py; port 8080",
        ),
    ] {
        assert_eq!(summary(&with_dockerfile(project, text, more)), expected, "{text}");
    }
}

#[test]
fn the_dockerfile_for_production_is_found() {
    let other = "FROM nginx\nCOPY nginx.conf /etc\nEXPOSE 80";
    for (files, expected) in [
        (&[("Dockerfile", ""), ("Dockerfile.prod", ""), ("docker/Dockerfile", "")][..], Some("Dockerfile.prod")),
        (&[("Dockerfile.dev", ""), ("docker/a.Dockerfile", ""), ("tests/Dockerfile", "")], Some("docker/a.Dockerfile")),
        (&[("docker/Dockerfile", other), ("packaging/a/Dockerfile", "")], Some("packaging/a/Dockerfile")),
        (&[("Containerfile", "FROM a")], Some("Containerfile")),
        (&[("docker/Dockerfile", other)], None),
    ] {
        let facts = adopt(&[files, NODE].concat()).facts;
        assert_eq!(facts.iter().find(|it| it.0 == "dockerfile").map(|it| it.1.as_str()), expected);
    }
}

#[test]
fn each_line_that_is_not_translated_is_named() {
    let doubling = format!("ENV A=1\n{}", "ENV A=$A$A\n".repeat(15));
    let folders = format!("VOLUME {}", "/a ".repeat(1001));
    let nested = format!("ENV A={}", "${A:-".repeat(5000));
    for (text, expected) in [
        ("RUN <<EOF\nit's\nEOF\nUSER a\nEXPOSE 1-2\nENV A=$UNSET\nWORKDIR /code", "4 7 8 9"),
        (
            "COPY ../a /a\nADD https://example.com/a /a\nCOPY --from=image /a /a\nCOPY link /a\nCOPY absent.db /",
            "4 5 6 7 8",
        ),
        ("FROM a AS unused\nRUN a\nFROM b\nVOLUME /tmp\nCMD supervisord", "1 4 5"),
        ("CMD node a.js && node dev.js $(hostname)", "4"),
        ("UNKNOWN a", "4"),
        ("COPY --exclude=a.py src /code/src", "4"),
        (&doubling, "19"),
        (&nested, "4"),
        (&folders, "4"),
    ] {
        let lines = with_dockerfile(PYTHON, text, &[("link", "")]).report.untranslated();
        let numbers = lines.iter().filter_map(|line| line.strip_prefix("  Dockerfile:")?.split(' ').next());
        let numbers: std::collections::BTreeSet<_> = numbers.collect();
        assert_eq!(Vec::from_iter(numbers).join(" "), expected, "{lines:#?}");
    }
}

#[test]
fn no_value_breaks_the_files() {
    let value = "a\" #: {{mounts}} \\ \u{7f}\u{85}\u{2028}\t$(B) é";
    let text = format!("ENV ON='{value}'\nVOLUME [\"/a, b: c\"]\nCMD {}", json!(["./daemon", value, "\n"]));
    let objects = objects(&with_dockerfile(GO, &text, &[]));
    let container = &objects[0]["spec"]["template"]["spec"]["containers"][0];
    assert_eq!(container["args"], json!([value.replace('$', "$$"), "\n"]));
    assert_eq!(container["volumeMounts"][0]["mountPath"], "/a, b: c");
    assert_eq!(objects[3]["data"], json!({"ON": value}));
    assert_eq!(container["envFrom"][0]["configMapRef"]["name"], objects[3]["metadata"]["name"]);

    let text = format!("RUN A='{}' npm run build\nCMD {}", value, json!(["node", "dev.js", value]));
    let settings = Settings::parse(&with_dockerfile(NODE, &text, &[]).settings.text).unwrap();
    assert_eq!(shlex::split(&settings.app.unwrap().entry.unwrap()).unwrap(), ["node", "dev.js", value]);
    assert_eq!(settings.build.env["A"], value);
}

#[test]
fn a_file_that_is_only_copied_into_a_volume_is_not_packed_beside_it_silently() {
    for (lines, sources, remark) in [
        ("COPY dev.js .\nCMD node dev.js", "dev.js package.json seed.json !seed.json", "a claim starts empty"),
        ("COPY . .\nCMD node dev.js", ".", "a claim starts empty"),
        ("COPY dev.js .\nCMD node dev.js /state/seed.json", "dev.js package.json seed.json", "changes to it are lost"),
    ] {
        let text = format!("FROM a\nWORKDIR /srv\nVOLUME /state\nCOPY seed.json /state/\n{lines}");
        let adoption = with_dockerfile(NODE, &text, &[("seed.json", "")]);
        assert_eq!(Settings::parse(&adoption.settings.text).unwrap().build.sources.unwrap().join(" "), sources);
        assert!(adoption.report.untranslated().join("\n").contains(remark), "{lines}");
    }
}

#[test]
fn a_volume_in_the_working_directory_is_mounted_under_both_paths() {
    let adoption =
        with_dockerfile(NODE, "FROM a\nWORKDIR /srv\nCOPY *.js* ./\nVOLUME /srv/state\nCMD node dev.js", &[]);
    let mount = |path| json!({"name": "claim", "mountPath": path, "subPath": "files/app/state"});
    let mounts = &objects(&adoption)[0]["spec"]["template"]["spec"]["containers"][0]["volumeMounts"];
    assert_eq!(*mounts, json!([mount("/app/state"), mount("/srv/state")]));
    assert_eq!(Settings::parse(&adoption.settings.text).unwrap().build.sources.unwrap(), ["*.js*", "package.json"]);
    let stages = "FROM a AS b\nCOPY . /b\nFROM a\nWORKDIR /a\nCOPY --from=b /b/dist dist\nCOPY --from=b /b/node_modules node_modules\nCMD node dist/main.js";
    let settings = Settings::parse(&with_dockerfile(NODE, stages, &[]).settings.text).unwrap();
    assert_eq!(settings.build.sources.unwrap(), ["dist", "package.json"]);
}

#[test]
fn a_migration_keeps_all_of_its_words() {
    let knex = |rest: &[&str]| json!([&["node", "node_modules/.bin/knex", "migrate:latest"], rest].concat());
    for (script, command, variable) in [
        ("knex migrate:latest --knexfile './db/a b.js'", knex(&["--knexfile", "./db/a b.js"]), Tree::Null),
        ("knex migrate:latest --env $NODE_ENV", knex(&["--env", "$(NODE_ENV)"]), Tree::Null),
        ("NODE_ENV=staging npx knex migrate:latest", knex(&[]), json!({"name": "NODE_ENV", "value": "staging"})),
        ("tsx db/migrate.ts up", json!(["node", "db/migrate.js", "up"]), Tree::Null),
        ("knex migrate:latest --env $(cat env)", Tree::Null, Tree::Null),
        ("prisma migrate deploy", Tree::Null, Tree::Null),
    ] {
        let package = json!({"scripts": {"start": "node a.js", "migrate": script}}).to_string();
        let adoption = adopt(&[("package.json", &package), ("a.js", "")]);
        let job = objects(&adoption).into_iter().find(|object| object["kind"] == "Job").unwrap_or_default();
        let container = &job["spec"]["template"]["spec"]["containers"][0];
        assert_eq!((&container["command"], &container["env"][0]), (&command, &variable), "{script}");
        assert_eq!(adoption.report.questions.len(), usize::from(command.is_null()), "{script}");
    }
}

#[test]
fn a_doubtful_guess_is_a_question() {
    let advice = examine(GO, |found| found.adoption().is_none().then(|| found.entry_advice())).unwrap().unwrap();
    assert!(advice.ends_with(r#"one of "./cmd/client", "./cmd/daemon""#), "{advice}");
    let members = ["a/Cargo.toml", "a/src/main.rs", "b/Cargo.toml", "b/src/main.rs", "Cargo.toml"].map(|it| (it, ""));
    assert_eq!(examine(&members, |found| found.entry), Ok(None));
    let package = r#"{"main": "lib.js", "bin": {"a": "./bin.js"}}"#;
    let adoption = adopt(&[("package.json", package), ("lib.js", ""), ("bin.js", "fs.writeFileSync('dist/a')")]);
    assert_eq!((summary(&adoption).as_str(), adoption.report.questions.len()), ("entry node bin.js", 1));
    let questions =
        adopt(&[("package.json", package), ("bin.js", "fs.mkdirSync(process.env.UPLOADS)")]).report.questions;
    assert!(questions.len() == 1 && questions[0].contains("bin.js:1"), "{questions:?}");
}

#[test]
fn a_doubtful_statement_is_a_question() {
    let branches = "if [ $A = 1 ]; then node src/main.ts; else node dev.js; fi";
    let download = "FROM a AS tool\nFROM b\nCOPY --from=tool /tool /\nCOPY . /src\nCMD /tool copy -db /data/a.db";
    let targets = "FROM a AS production\nENV A=1\nCMD npm start\nFROM a AS other\nCMD node dev.js";
    let seed = [("dev.js", "fs.writeFileSync('data/sample.yaml')")];
    for (project, text, more, expected, question) in [
        (NODE, "CMD ./a.sh", &[("a.sh", branches)][..], "entry npm start", "Which command"),
        (
            NODE,
            "CMD ./a.sh",
            &[("a.sh", "[ $A ] && exec node a.js\nexec node dev.js")],
            "entry node dev.js",
            "Which command",
        ),
        (
            NODE,
            "ENTRYPOINT node dev.js -d $D",
            &[],
            "entry node dev.js -d ${D}",
            r#"Do you pass `args`? On Dhow they replace the script, so also set `command: ["node", "dev.js", "-d", "$(D)"]`"#,
        ),
        (NODE, "CMD node dev.js --dev", &[], "entry node dev.js --dev", "`--dev` is a setting"),
        (NODE, targets, &[], "entry npm start; A=1", ""),
        (NODE, "FROM a AS dev\nCMD npm start", &[], "entry npm start", "Is the stage"),
        (NODE, "FROM a AS web\nCMD npm start\nFROM web AS more\nENV A=1", &[], "entry npm start; A=1", "Is the stage"),
        (
            NODE,
            "ENV JWT_SECRET=a URL=db://a:b@c TLS_KEY=/a SALT=",
            &[],
            "entry npm start; SALT=; TLS_KEY=/a",
            "Which value",
        ),
        (NODE, "CMD node dist/absent.js", &[], "entry node dist/absent.js", "Does the `build`"),
        (NODE, "ENTRYPOINT []\nCMD node dev.js", &seed, "entry node dev.js", "Must the files"),
        (
            NODE,
            "ENTRYPOINT [\"\"]\nWORKDIR $A\nVOLUME b /c.db\nENV DATA_DIR=/d",
            &[],
            "entry npm start; volume /d; DATA_DIR=/d",
            "",
        ),
        (NODE, "CMD sh link", &[("link", "export A=1\nnode dev.js")], "entry npm start", ""),
        (&[GO_MOD, ("main.go", "func main() {}")], download, &[], "entry .; volume /data", ""),
    ] {
        let adoption = with_dockerfile(project, text, more);
        assert_eq!(summary(&adoption), expected, "{text}");
        let questions = adoption.report.questions.concat();
        assert!(questions.starts_with(question) && questions.is_empty() == question.is_empty(), "{text}: {questions}");
    }
}

#[test]
fn the_ignore_file_of_a_dockerfile_limits_the_sources() {
    let files = [("docker/Dockerfile", ""), ("docker/Dockerfile.dockerignore", "# a\n*.js\n!dev.js\n[")];
    let settings = Settings::parse(&adopt(&[&files, NODE].concat()).settings.text).unwrap();
    assert_eq!(settings.build.sources.unwrap(), [".", "!*.js", "dev.js"]);
}

#[test]
fn cargo_lists_the_programs() {
    let server = "tokio::net::TcpListener::bind(address)";
    let files = [("Cargo.toml", ""), ("crates/a/b/Cargo.toml", ""), ("crates/a/b/serve.rs", server)];
    let target = json!({"kind": ["bin"], "name": "b", "src_path": "{root}/crates/a/b/serve.rs"});
    let ask = |_: &[&str]| Some(json!({"packages": [{"targets": [target]}]}).to_string());
    let paths = files.map(|(path, _)| path.to_owned());
    let read = |path: &str| files.iter().find(|file| file.0 == path).map(|file| file.1.to_owned());
    let found =
        Application::examine(Folder { name: "a", paths: &paths, read: &read }, Host { ask: &ask, outward_links: &[] });
    assert_eq!(found.unwrap().entry.unwrap(), "crates/a/b/serve.rs");
}
