//! The service that the database templates implement.

use crate::project::Project;
use crate::running::check_logs_and_delete;

/// Deploys the project, and checks that a note survives a new Pod. `empty` is the page without notes.
pub fn check_notes(project: &Project, empty: &str) {
    project.run("dhow deploy");
    assert_eq!(project.front_page(), empty);
    assert_eq!(project.request("/", "-d \"it's milk\"").0, 201);
    assert_eq!(project.request("/", "-d ''").0, 400);
    project.replace_pod();
    assert_eq!(project.front_page().trim(), r#"[{"id":1,"text":"it's milk"}]"#);
    check_logs_and_delete(project);
}

/// Checks a released SQLite template unchanged, and then with the adapter of this release and the same data.
pub fn check_released_notes(project: &Project, empty: &str) {
    check_notes(project, empty);
    project.run("dhow refresh; dhow deploy");
    assert_eq!(project.front_page().trim(), r#"[{"id":1,"text":"it's milk"}]"#);
    assert_eq!(project.request("/", "-d tea").0, 201);
    assert!(project.front_page().contains(r#"{"id":2,"text":"tea"}"#));
    check_logs_and_delete(project);
}
