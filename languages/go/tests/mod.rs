//! The Go templates. Compiling is slow, so one program contains all three servers.

mod meter;

use crate::behaviours::Trial;
use crate::gateway::Gateway;
use crate::notes::check_released_notes;
use crate::project::Project;
use crate::running::{check_cron, check_logs_and_delete, check_sources, deploy_http};
use crate::tools::wants_latest;
use serde_json::json;

const NEEDS: &[&str] = &["go", "gofmt"];
const LINT_GO: &str = r#"test -z "$(gofmt -d . | tee /dev/stderr)"; go vet ./...
    [ -e dhow.toml ] || GOOS=wasip1 GOARCH=wasm go vet ./..."#;

/// Copies the database templates into `go-app` as packages.
const MERGE: &str = r#"mv go.mod.in go.mod
    for kind in postgres sqlite; do
        mkdir $kind; cp ../go-$kind/app.go ../go-$kind/database.go $kind
        sed -i "s/^package main/package $kind/; s/func routes/func Routes/" $kind/*.go
    done
    cp -R ../go-postgres/migrations postgres"#;
const REUSE_BUILD: &str = r#"printf '[build]\ncommand = "cp ../go-app/.dhow/image/app.wasm ."\n' >dhow.toml"#;

/// Makes `dhow refresh` write the adapters that released projects have copies of.
const RELEASED_ADAPTERS: &str = r#"printf 'format = 1\nrelease = "0.4.0"\n[adapters]\ngo = {}\ngo-net = {}\ngo-sqlite = {}\n' >dhow.lock
    dhow refresh; GOOS=wasip1 GOARCH=wasm go vet -tags wasmnet_explain ./internal/..."#;

/// Routes for the handler. `/relay` sends the request's body to `/echo`, and then asks a host that does not exist.
const HANDLER_ROUTES: &str = r#"mux.HandleFunc("POST /relay", func(w http.ResponseWriter, r *http.Request) {
		echoed, err := http.Post("http://"+r.Host+"/echo", "text/plain", r.Body)
		if err != nil {
			panic(err)
		}
		_, err = http.Get("http://missing.default.svc.cluster.local/")
		fmt.Fprintln(w, echoed.Status, echoed.Header.Get("Content-Type"), r.Header["X-Twice"], r.URL.RawQuery, err != nil)
		io.Copy(w, echoed.Body)
	})
	mux.Handle("/moved", http.RedirectHandler("/who", 302))
	mux.HandleFunc("/who", func(w http.ResponseWriter, r *http.Request) { fmt.Fprintln(w, r.UserAgent(), r.RemoteAddr != "") })
	mux.HandleFunc("/follow", func(w http.ResponseWriter, r *http.Request) {
		note := func(next *http.Request, _ []*http.Request) error { fmt.Fprintln(w, next.URL.Path); return nil }
		response, _ := (&http.Client{CheckRedirect: note}).Get("http://" + r.Host + "/moved")
		io.Copy(w, response.Body)
		_, err := http.DefaultTransport.(*http.Transport).Clone().RoundTrip(response.Request)
		fmt.Fprint(w, err)
	})
	return mux"#;

#[test]
fn go_servers_behave_as_natively() {
    let needs = [NEEDS, &["python3"]].concat();
    let Some(trial) = Trial::new("go-app", "--lang go --template http", &needs) else { return };
    let project = &trial.project;
    let postgres = project.sibling("go-postgres", "--lang go --template postgres");
    let sqlite = project.sibling("go-sqlite", "--lang go --template sqlite");
    trial.add_application("go");
    project.run(MERGE);
    project.edit("main.go", "routes()", "selected()");
    if wants_latest() {
        project.run("go get -u ./...; go mod tidy");
    }
    project.run("go build -o native");

    project.edit("k8s/deployment.yaml", "env:", "env:\n            - {name: TZ, value: Asia/Tokyo}");
    deploy_http(project);
    check_sources(project, LINT_GO, "ok  \texample.com/go-app");
    assert_eq!(project.request("/zone", ""), (200, "9\n".into()));
    trial.compare("go", "exec ./native");
    let address = project.cluster().node_port("table");
    let curl = format!("curl --silent --no-buffer --noproxy '*' http://{address}");
    assert_eq!(
        project.run(&format!("{curl}/pod")).trim(),
        r#"{"dns":true,"interfaces":true,"paths":true,"refusals":true,"service":true}"#
    );
    let stop = format!("{curl}/stop | {{ read waiting; dhow delete deployment go-app >&2; cat; }}");
    assert_eq!(project.run(&stop), "\"stopped\"\n");

    let set_mode = |mode: &str| {
        let data = json!({"url": trial.database_url().replace("verify-full", mode)});
        trial.apply(
            &json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "go-postgres-db"}, "stringData": data}),
        );
    };
    // These Pods do not have the server's CA.
    set_mode("require");
    postgres.run(&format!("{REUSE_BUILD}; dhow deploy"));
    assert_eq!(postgres.request("/", "--retry 2 --retry-all-errors").0, 500);
    assert!(postgres.run("dhow logs deployment/go-postgres").contains("unknown authority"));
    set_mode("disable");
    postgres.run("dhow delete deployment go-postgres");
    for notes in [postgres, sqlite] {
        assert!(notes.run_own_tests().contains("ok  \texample.com/go-"));
        notes.run(&format!("{REUSE_BUILD}; dhow deploy"));
        assert_eq!(notes.front_page(), "[]");
        assert_eq!([notes.request("/", "-d \"it's milk\"").0, notes.request("/", "-d ''").0], [201, 400]);
        notes.replace_pod();
        assert_eq!(notes.front_page(), r#"[{"id":1,"text":"it's milk"}]"#);
    }
}

#[test]
fn go_handler() {
    let Some(project) = Project::new("go-handler", "--lang go --template handler", NEEDS) else { return };
    project.edit("app.go", "return mux", HANDLER_ROUTES);
    project.run("mkdir data; touch data/a.txt data/key.pem; ln -s key.pem data/link; echo '*.pem' >>.gitignore");
    project.edit("dhow.toml", "[app]", "[app]\ninclude = ['data']");
    deploy_http(&project);
    assert_eq!(project.run("ls .dhow/image/data"), "a.txt\n");
    let relayed = project.request("/relay?a=1", "-d hello -H 'X-Twice: a' -H 'X-Twice: b'");
    assert_eq!(relayed, (200, "200 OK application/octet-stream [a b] a=1 true\nhello".into()));
    let (_, followed) = project.request("/follow", "");
    assert!(followed.starts_with("/who\nGo-http-client/1.1 true\na handler has no sockets"), "{followed}");
    check_logs_and_delete(&project);
    project.run(RELEASED_ADAPTERS);
    check_sources(&project, LINT_GO, "ok  \texample.com/go-handler");
}

#[test]
fn go_cron() {
    let Some(project) = Project::new("go-job", "--lang go --template cron", NEEDS) else { return };
    check_cron(&project);
    check_sources(&project, LINT_GO, "ok  \texample.com/go-job");
}

#[test]
fn go_gateway() {
    let Some(gateway) = Gateway::new("--lang go --template gateway", NEEDS) else { return };
    gateway.check_delivery();
    check_sources(&gateway.project, LINT_GO, "ok  \texample.com/meters");
}

#[test]
fn a_released_project_runs() {
    let Some(project) = Project::released("go", "0.4", &["go"]) else { return };
    check_released_notes(&project, "[]");
}
