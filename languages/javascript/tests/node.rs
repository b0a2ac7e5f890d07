//! The Node.js runtime. One test has both parts, so that a node compiles the runtime only once.

use crate::project::Project;
use crate::tools::{self, LANGUAGES};
use dhow_testing::{Server, ServerKind, ServerOptions};

const RUNTIME: &str = "$TOOLS/node-runtime/runtime";
/// The version that the runtime implements. Newer ones differ in details, such as the result of `read()`.
const REFERENCE: &str = "$TOOLS/node22/env/bin/node";

#[test]
fn node_programs_behave_as_natively() {
    if !tools::has(&["npm", REFERENCE, &format!(r#"test -f "{RUNTIME}/app.wasm""#)]) {
        return;
    }
    let options = ServerOptions { tls_name: Some("host.dhow.internal"), config: "" };
    let Some(postgres) = Server::start_with(ServerKind::Postgres, options) else { return };
    let (sources, port) = (format!("{LANGUAGES}/javascript/tests/node"), postgres.port());
    let Some(project) = Project::create(&format!("cp -R '{sources}/express' shop"), "shop", &[], &[port]) else {
        return;
    };
    let node = format!(r#"DHOW_NODE_RUNTIME="{RUNTIME}" "{REFERENCE}""#);
    project.run(&format!("{node} '{sources}/run-cases.mjs'"));
    project.run(&format!("{node} '{sources}/run-express.mjs' {port} '{}'", postgres.ca_file().display()));
}
