//! The driver's decisions, without I/O.

use crate::Result;
use crate::copies::Copy;
use crate::crates::{EDITS, OBSTACLES, OUTDATED};
use crate::edit::is_within;
use std::collections::BTreeSet;

/// A crate in the program.
pub struct Used {
    pub name: String,
    pub version: String,
    features: Vec<String>,
    /// The crates through which the program first reaches it, for messages.
    chain: String,
}

impl Used {
    /// Returns the crate that depends on it. A crate with several is listed for each.
    pub fn dependent(&self) -> Option<&str> {
        self.chain.rsplit(" > ").nth(1)
    }
}

/// Reads lines of the form `DEPTH|FEATURES|NAME vVERSION`.
pub fn parse_tree(text: &str) -> Vec<Used> {
    let mut chain = Vec::new();
    let lines = text.lines().filter_map(|line| {
        let mut words = line.split(['|', ' ']);
        let (depth, features, name, version) = (words.next()?, words.next()?, words.next()?, words.next()?);
        chain.truncate(depth.parse().ok()?);
        chain.push(name);
        let (features, version) =
            (features.split(',').map(str::to_owned).collect(), version.strip_prefix('v')?.to_owned());
        Some(Used { name: name.to_owned(), version, features, chain: chain.join(" > ") })
    });
    lines.collect()
}

/// Refuses the names and versions that are too old.
pub fn check_age<'a>(crates: impl Iterator<Item = (&'a str, &'a str)>) -> Result {
    let is_outdated = |(name, version): &(&str, &str)| {
        OUTDATED.iter().any(|(known, range)| known == name && is_within(version, range))
    };
    let outdated: BTreeSet<_> = crates.filter(is_outdated).map(|(name, version)| format!("{name}@{version}")).collect();
    if outdated.is_empty() {
        return Ok(());
    }
    // An update of only these can change nothing, because other locked crates hold them back.
    let list = Vec::from_iter(outdated).join(" ");
    Err(format!(
        "Cargo.lock has versions that are too old for WASI: {list}\nhint: run `cargo update`. If this error remains, a \
         requirement in Cargo.toml holds them back"
    ))
}

/// Refuses what is known to fail, and returns warnings.
pub fn check(used: &[Used], copies: &[Copy]) -> Result<Vec<String>> {
    let mut errors = Vec::from_iter(check_age(used.iter().map(|it| (it.name.as_str(), it.version.as_str()))).err());
    let mut warnings = Vec::new();
    for obstacle in OBSTACLES {
        let has = |it: &Used, term: &str| {
            it.features.iter().any(|it| it == term.trim_start_matches('!')) != term.starts_with('!')
        };
        let mut named = used.iter().filter(|it| it.name == obstacle.name && is_within(&it.version, obstacle.versions));
        let Some(found) = named.find(|it| obstacle.features.iter().all(|term| has(it, term))) else { continue };
        let message = format!("{} {}: {}", found.chain, found.version, obstacle.message);
        if obstacle.is_fatal {
            errors.push(message);
        } else {
            warnings.push(message);
        }
    }
    if !errors.is_empty() {
        return Err(errors.join("\nerror: "));
    }
    for Used { name, version, .. } in used {
        match copies.iter().find(|it| it.name == *name && it.version == *version) {
            Some(Copy { folder: Err(message), .. }) => return Err(message.clone()),
            None if name == "tokio" => {
                return Err(format!(
                    "Dhow cannot edit this tokio {version}\nhint: use tokio 1.51 or newer from crates.io, without `git`, \
                     `path` or `[patch]`"
                ));
            }
            _ => {}
        }
    }
    warnings.extend(copies.iter().filter_map(|copy| untested(copy, used)));
    Ok(warnings)
}

/// Warns about an edited crate of the program that is newer than the tested one. That an edit fits proves little.
fn untested(Copy { name, version, .. }: &Copy, used: &[Used]) -> Option<String> {
    used.iter().find(|it| it.name == *name && it.version == *version)?;
    let edit = EDITS.iter().find(|it| it.applies_to(name, version) && it.is_newer_than_tested(version))?;
    let tested = edit.tested;
    let hint = edit.way_to_tested(version);
    Some(format!("Dhow's edits of {name} are tested up to {tested}, and this is {version}. If it misbehaves, {hint}"))
}

/// Turns a registry's crate into a local one in a lock file, so that its dependencies keep their versions.
pub fn lock_as_path(lock: &str, name: &str, version: &str) -> String {
    let (lock, head) = (lock.replace("\r\n", "\n"), format!("name = \"{name}\"\nversion = \"{version}\"\n"));
    let Some((before, after)) = lock.split_once(&head) else { return lock };
    let rest =
        after.split_inclusive('\n').skip_while(|line| line.starts_with("source =") || line.starts_with("checksum ="));
    [before, &head].into_iter().chain(rest).collect()
}

/// Selects flags with their values. A name that ends in `=` takes one.
pub fn flags_among<'a>(flags: &'a [String], names: &[&str]) -> Vec<&'a String> {
    let (mut rest, mut found) = (flags.iter(), Vec::new());
    while let Some(flag) = rest.next() {
        if names.contains(&format!("{flag}=").as_str()) {
            found.extend([flag].into_iter().chain(rest.next()));
        } else if names.iter().any(|name| flag.starts_with(name.trim_end_matches('='))) {
            found.push(flag);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_known_obstacle_gets_one_instruction() {
        let copy = |version: &str, folder| Copy { name: "tokio".into(), version: version.into(), folder };
        let copies =
            [copy("1.51.0", Ok("a".into())), copy("1.99.0", Ok("b".into())), copy("1.100.0", Err("misfit".into()))];
        for (tree, expected) in [
            ("1|net|tokio v1.51.0 (/a b)\n2||mio v1.2.0\n1|bundled|libsqlite3-sys v0.30.1", "Ok([])"),
            ("1||tokio v1.9.0\n2||mio v1.0.3\n1||tokio v1.9.0 (*)", "WASI: mio@1.0.3 tokio@1.9.0\\nhint"),
            ("1||tokio v1.99.0\n1||tokio v1.99.0 (*)", "`cargo update tokio@1.99.0 --precise 1."),
            ("1||tokio v1.100.0", "Err(\"misfit"),
            ("1||tokio v1.52.0 (/fork)", "Err(\"Dhow cannot edit"),
            ("1||a v1.0.0\n1||b v1.0.0\n2||openssl-sys v0.9.1", "Err(\"app > b > openssl-sys 0.9.1: "),
            ("1||mio v1.0.3\n1||a v1.0.0\n2||polling v3.12.0", "them back\\nerror: app > a > polling 3.12.0: "),
            ("1|default|libsqlite3-sys v0.30.1", "`bundled`"),
            ("1||sqlx-sqlite v0.8.6", "Ok([\"app > sqlx-sqlite"),
        ] {
            let found = format!("{:?}", check(&parse_tree(&format!("0||app v0.1.0\n{tree}")), &copies));
            assert!(found.contains(expected), "{tree}: {found}");
        }
    }

    #[test]
    fn flags_keep_their_values() {
        let flags: Vec<_> = "-j 2 --features a --locked -Fb --features=c".split(' ').map(str::to_owned).collect();
        assert_eq!(flags_among(&flags, &["--features=", "-F="]), ["--features", "a", "-Fb", "--features=c"]);
    }
}
