//! The C template.

use crate::project::Project;
use crate::running::{check_logs_and_delete, deploy_http};

const NEEDS: &[&str] = &["make", "cc", "$WASI_SDK_PATH/bin/clang"];

#[test]
fn c_http() {
    let Some(project) = Project::new("c-app", "--lang c --template http", NEEDS) else { return };
    // The Makefile turns warnings into errors.
    assert!(project.run_own_tests().contains("./app_test"));
    deploy_http(&project);
    std::fs::write(project.path("large"), "x".repeat(70_000)).unwrap();
    for (options, status) in [
        ("--data-binary @large", 413),
        ("-d x -H 'Transfer-Encoding: chunked'", 411),
        ("-H \"X-Large: $(cat large)\"", 431),
        ("--request-target nonsense", 400),
    ] {
        // A tunnel, so that the proxy does not judge these requests itself.
        assert_eq!(project.request("/echo", &format!("--proxytunnel {options}")).0, status, "{options}");
    }
    check_logs_and_delete(&project);
}
