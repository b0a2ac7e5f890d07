//! Packs the Helm chart. Unlike `helm package`, this gives the same bytes each time.

use std::path::Path;

use anyhow::ensure;

use super::pack::{Effort, Entry, gzip, tar};
use super::{VERSION, list, read};

pub(super) fn package(chart: &Path) -> anyhow::Result<Vec<u8>> {
    let path = chart.join("Chart.yaml");
    let text = String::from_utf8(read(&path)?)?;
    for field in ["version:", "appVersion:"] {
        let value = text.lines().find_map(|line| Some(line.strip_prefix(field)?.trim_matches([' ', '"', '\''])));
        ensure!(value == Some(VERSION), "`{}` must have `{field} {VERSION}`, like the workspace", path.display());
    }
    gzip(&tar(&entries(chart, "dhow")?)?, Effort::Best)
}

fn entries(dir: &Path, prefix: &str) -> anyhow::Result<Vec<Entry>> {
    let mut found = Vec::new();
    for name in list(dir)?.iter().filter(|name| !name.starts_with('.')) {
        let (source, packed) = (dir.join(name), format!("{prefix}/{name}"));
        if source.is_dir() {
            found.extend(entries(&source, &packed)?);
        } else {
            found.push(Entry::file(packed, read(&source)?));
        }
    }
    Ok(found)
}
