//! The checks that the templates of all languages share, and the template that has no language.

use crate::harness::eventually;
use crate::project::Project;
use crate::tools::LANGUAGES;
use serde_json::{Value as Json, json};

#[test]
fn every_template_has_a_test() {
    let folders = std::fs::read_dir(LANGUAGES).unwrap();
    let files = folders.filter_map(|folder| std::fs::read_dir(folder.unwrap().path().join("tests")).ok()).flatten();
    let source: String = files.filter_map(|file| std::fs::read_to_string(file.unwrap().path()).ok()).collect();
    let source = source + include_str!("running.rs");
    for (kind, language) in dhow_languages::templates::combinations() {
        let language = language.map(|language| format!("--lang {language} ")).unwrap_or_default();
        assert!(source.contains(&format!("\"{language}--template {kind}\"")), "{language}{kind}");
    }
}

#[test]
fn static_site() {
    let Some(project) = Project::new("site", "--template static", &[]) else { return };
    project.run("dhow deploy");
    assert!(project.front_page().contains("<h1>Hello from site!</h1>"));
    assert!(project.request("/style.css", "").1.contains("font-family"));
    for private in ["/README.md", "/dhow.toml", "/k8s/service.yaml"] {
        assert_eq!(project.request(private, "").0, 404, "{private}");
    }
}

/// Lints the project and runs its tests, whose output must contain `passed`.
#[track_caller]
pub fn check_sources(project: &Project, lint: &str, passed: &str) {
    project.run(lint);
    let output = project.run_own_tests();
    assert!(output.contains(passed), "{output}");
}

pub fn check_http(project: &Project) {
    deploy_http(project);
    check_logs_and_delete(project);
}

/// Deploys an HTTP template, and checks the routes that all of them have.
pub fn deploy_http(project: &Project) {
    project.edit("k8s/deployment.yaml", "value: Hello", "value: Ahoy");
    project.run("dhow deploy");
    assert_eq!(project.front_page(), format!("Hello from {}!\n", project.name));
    assert_eq!(project.request("/hello/Ada?x=1", ""), (200, "Ahoy, Ada!\n".into()));
    assert_eq!(project.request("/", "--head").0, 200);
    assert_eq!(project.request("/missing", "").0, 404);
    // Longer than one write to a WASI stream.
    let body: String = (0..8_000).map(|number| format!("{number}é")).collect();
    std::fs::write(project.path("body"), &body).unwrap();
    assert!(project.request("/echo", "--data-binary @body") == (200, body), "the echo differs");
}

/// Checks that no request has trapped. Deleting the Deployment leaves the processors to the other tests.
pub fn check_logs_and_delete(project: &Project) {
    let log = project.run(&format!("dhow logs deployment/{0}; dhow delete deployment {0}", project.name));
    assert!(!log.contains("a request failed"), "{log}");
}

/// Deploys a CronJob and runs its Job template at once.
pub fn check_cron(project: &Project) {
    let name = &project.name;
    project.run("dhow deploy");
    let cron_job: Json = serde_json::from_str(&project.run(&format!("dhow get cronjob {name} -o json"))).unwrap();
    let spec = &cron_job["spec"]["jobTemplate"]["spec"];
    let job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec});
    std::fs::write(project.path("job.json"), job.to_string()).unwrap();
    project.run("dhow apply -f job.json");
    project.wait_for(&format!("job/{name}"), "/status/succeeded", 1);
    eventually(|| {
        let log = project.run(&format!("dhow logs job/{name}"));
        if log.starts_with(&format!("Hello from {name}! It is ")) { Ok(()) } else { Err(log) }
    });
}
