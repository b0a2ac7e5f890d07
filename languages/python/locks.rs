//! Reads the dependencies between a project's packages from the files of uv, Poetry and pip-compile.

use super::{markers, requirements};
use crate::libraries::{Graph, Need, normalize};
use crate::recipe::{Read, table};
use std::collections::{BTreeMap, BTreeSet};
use toml::Value;

type Needs = BTreeMap<String, Vec<Need>>;

/// The keys are normalized names, and `NAME[EXTRA]`. The build reports an invalid file.
pub(super) fn graph(read: Read<'_>) -> Graph {
    let mut direct: Vec<_> = requirements::python(read).unwrap_or_default().iter().flat_map(|it| of_line(it)).collect();
    let packages = |file: &str| table(&read(file)?).ok()?.remove("package")?.try_into::<Vec<Value>>().ok();
    let compiled =
        requirements::FILES.iter().filter(|(file, _)| file.starts_with("requirements")).find_map(|it| read(it.0));
    let (compiled, indirect) = pip_compile(&compiled.unwrap_or_default());
    let locked = packages("uv.lock").map(|it| uv(&it)).or_else(|| packages("poetry.lock").map(|it| poetry(&it)));
    direct.retain(|need| !indirect.contains(&need.key));
    Graph { direct, needs: locked.unwrap_or(compiled), has_surplus: false }
}

/// Reads a requirement such as `a[b]>=1; os_name == "posix"`.
fn of_line(line: &str) -> Vec<Need> {
    let line = line.split(" --hash").next().unwrap_or_default();
    let (requirement, marker) = line.split_once(';').unwrap_or((line, ""));
    let Some(name) = requirements::package(requirement).filter(|_| markers::holds(marker)) else { return Vec::new() };
    let extras = requirement[name.len()..].trim_start().strip_prefix('[').and_then(|rest| rest.split(']').next());
    with_extras(name, extras.into_iter().flat_map(|extras| extras.split(',')))
}

fn with_extras<'a>(name: &str, extras: impl Iterator<Item = &'a str>) -> Vec<Need> {
    let extras = extras.map(|extra| Need { is_extra: true, ..Need::keyed(name, extra_key(name, extra)) });
    [Need::keyed(name, normalize(name))].into_iter().chain(extras).collect()
}

fn extra_key(name: &str, extra: &str) -> String {
    normalize(&format!("{name}[{}]", extra.trim()))
}

fn uv(packages: &[Value]) -> Needs {
    let of_list = |list: Option<&Value>| {
        let used = items(list).filter(|entry| markers::holds(text(entry, "marker")));
        used.flat_map(|it| with_extras(text(it, "name"), items(it.get("extra")).filter_map(Value::as_str))).collect()
    };
    let mut needs = Needs::new();
    // Of the versions for several Pythons, the last is the newest.
    for package in packages {
        let name = text(package, "name");
        needs.insert(normalize(name), of_list(package.get("dependencies")));
        let extras = fields(package, "optional-dependencies");
        needs.extend(extras.map(|(extra, list)| (extra_key(name, extra), of_list(Some(list)))));
    }
    needs
}

fn poetry(packages: &[Value]) -> Needs {
    let of_entry = |(name, entry): (&String, &Value)| {
        let mut variants = entry.as_array().map_or(std::slice::from_ref(entry), Vec::as_slice).iter();
        let is_used = |it: &&Value| it.get("optional").is_none() && markers::holds(text(it, "markers"));
        let extras = variants.find(is_used).map(|it| items(it.get("extras")).filter_map(Value::as_str));
        extras.map(|extras| with_extras(name, extras)).unwrap_or_default()
    };
    let mut needs = Needs::new();
    for package in packages {
        let name = text(package, "name");
        needs.insert(normalize(name), fields(package, "dependencies").flat_map(of_entry).collect());
        for (extra, list) in fields(package, "extras") {
            let lines = items(Some(list)).filter_map(Value::as_str);
            needs.insert(extra_key(name, extra), lines.flat_map(of_line).collect());
        }
    }
    needs
}

/// Reads the comments `# via NAME`. Also returns the packages that only other packages ask for.
fn pip_compile(text: &str) -> (Needs, BTreeSet<String>) {
    let mut origins = Vec::<(Vec<Need>, Vec<&str>)>::new();
    let mut is_in_list = false;
    for line in text.lines() {
        let (requirement, comment) = line.split_once('#').unwrap_or((line, ""));
        if requirement.starts_with(|c: char| c.is_ascii_alphanumeric()) {
            origins.push((of_line(requirement.trim_end_matches([' ', '\\'])), Vec::new()));
        }
        let listed = comment.strip_prefix("   ").filter(|_| is_in_list).or_else(|| comment.strip_prefix(" via"));
        is_in_list = listed.is_some();
        let names = listed.unwrap_or_default().split(',').map(str::trim);
        if let Some((_, known)) = origins.last_mut() {
            known.extend(names.filter(|name| !name.is_empty() && !name.starts_with("-c ")));
        }
    }
    let pinned: BTreeSet<_> = origins.iter().flat_map(|(needs, _)| needs).map(|need| &need.key).collect();
    let mut needs = Needs::new();
    let mut indirect = BTreeSet::new();
    for (own, names) in &origins {
        if !names.is_empty() && names.iter().all(|name| pinned.contains(&normalize(name))) {
            indirect.extend(own.iter().map(|need| need.key.clone()));
        }
        for name in names {
            needs.entry(normalize(name)).or_default().extend(own.iter().cloned());
        }
    }
    (needs, indirect)
}

fn text<'a>(value: &'a Value, key: &str) -> &'a str {
    value.get(key).and_then(Value::as_str).unwrap_or_default()
}

fn items(list: Option<&Value>) -> impl Iterator<Item = &Value> {
    list.and_then(Value::as_array).into_iter().flatten()
}

fn fields<'a>(value: &'a Value, key: &str) -> impl Iterator<Item = (&'a String, &'a Value)> + use<'a> {
    value.get(key).and_then(Value::as_table).into_iter().flatten()
}
