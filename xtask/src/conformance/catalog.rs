//! The list of the suite's tests, and their positions in the order in which Ginkgo runs them.

use anyhow::{Context as _, ensure};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Stdio};

/// Flags that give every process of the suite the same order, and replace its default filter by one that skips nothing.
pub(super) const ORDER: [&str; 2] = ["--ginkgo.seed=1", "--ginkgo.skip=^$"];

/// The class of the tests that are not on the conformance list and have none of [`EXCLUDED_TAGS`].
pub(super) const OTHER_CLASS: &str = "O";

const EXCLUDED_TAGS: [&str; 5] = ["[Conformance]", "[Feature:", "[Driver:", "[Slow]", "[Disruptive]"];

/// The position of each test by its name. Ginkgo does not number serial tests.
pub(super) struct Catalog(BTreeMap<String, Option<usize>>);

impl Catalog {
    /// Lists the tests with a dry run.
    pub(super) fn read(suite: &Path, home: &Path) -> anyhow::Result<Catalog> {
        let file = home.join("catalog.json");
        let output = Command::new(suite)
            .args(ORDER)
            .args(["--ginkgo.dry-run", "--kubeconfig=/dev/null"])
            .arg(format!("--ginkgo.json-report={}", file.display()))
            .stdout(Stdio::null())
            .output()
            .context("listing the tests")?;
        ensure!(output.status.success(), "listing the tests: {}", String::from_utf8_lossy(&output.stderr));
        let text = std::fs::read(&file).with_context(|| format!("reading `{}`", file.display()))?;
        let report: Value = serde_json::from_slice(&text).with_context(|| format!("reading `{}`", file.display()))?;
        let specs = report.pointer("/0/SpecReports").and_then(Value::as_array);
        Ok(Catalog::new(specs.context("the dry run reported no tests")?.iter().filter_map(name)))
    }

    fn new(names: impl Iterator<Item = String>) -> Catalog {
        let mut positions = 0..;
        let entry = |name: String| {
            let position = if name.contains("[Serial]") { None } else { positions.next() };
            (name, position)
        };
        Catalog(names.map(entry).collect())
    }

    /// Returns the position of a test, or `None` for a serial one.
    pub(super) fn position(&self, name: &str) -> anyhow::Result<Option<usize>> {
        self.0.get(name).copied().context("the suite has no test with this name")
    }

    /// Returns the tests of [`OTHER_CLASS`].
    pub(super) fn others(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str).filter(|name| !EXCLUDED_TAGS.iter().any(|tag| name.contains(tag)))
    }
}

/// Returns the full name of the test that a report describes. The suite's setup has reports too, but no name.
pub(super) fn name(report: &Value) -> Option<String> {
    if report.get("LeafNodeType")? != "It" {
        return None;
    }
    let containers = report.get("ContainerHierarchyTexts").and_then(Value::as_array).into_iter().flatten();
    let texts = containers.chain(report.get("LeafNodeText")).filter_map(Value::as_str);
    Some(texts.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn serial_tests_take_no_position() {
        let names = ["c [Conformance]", "b [Serial]", "a [Feature:X]", "d [FeatureGate:Y]", "e [Slow]"];
        let catalog = Catalog::new(names.into_iter().map(str::to_owned));
        assert_eq!(names.map(|name| catalog.position(name).unwrap()), [Some(0), None, Some(1), Some(2), Some(3)]);
        assert!(catalog.position("f").is_err());
        assert_eq!(catalog.others().collect::<Vec<_>>(), ["b [Serial]", "d [FeatureGate:Y]"]);
    }

    #[test]
    fn a_name_joins_the_texts_of_a_report() {
        let report = json!({"LeafNodeType": "It", "ContainerHierarchyTexts": ["[a] b ", ""], "LeafNodeText": "c"});
        assert_eq!(name(&report).as_deref(), Some("[a] b c"));
        assert_eq!(name(&json!({"LeafNodeType": "ReportBeforeSuite", "LeafNodeText": ""})), None);
    }
}
