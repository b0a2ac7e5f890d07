//! Checks that depending on `dhow-node` changes nothing in a program, in which Cargo unifies features and allows one
//! crate for each native library. `tests/embedder` is such a program.

use dhow_testing::CommandExt as _;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

/// The features that a node may turn on, after the reason. Those that are a crate's default or that another one implies
/// need no entry. `*` stands for the rest of a name.
const FEATURES: [(&str, &str); 5] = [
    (
        "They add items or implementations of traits",
        "*/alloc */serde */std asn1-rs/datetime blowfish/bcrypt bumpalo/allocator-api2 chacha20/rng const-oid/db \
         croner/jiff instant-xml/jiff signature/rand_core \
         der/derive der/flagset der/oid der-parser/bigint digest/mac digest/oid domain/bytes either/use_std \
         futures-channel/sink futures-util/channel futures-util/io futures-util/sink generic-array/more_lengths \
         getrandom/sys_rng hyper/full icu_locale_core/zerovec icu_provider/baked idna_adapter/compiled_data \
         linux-raw-sys/* mio/net mio/os-ext num-integer/i128 num-traits/i128 object/write octseq/bytes oid-registry/* \
         postcard/use-std potential_utf/zerovec rcgen/x509-parser rustix/event rustix/fs rustix/mm rustix/net \
         rustix/param rustix/process rustix/termios rustix/time rustls-webpki/ring serde/derive serde/rc serde_core/rc \
         serde_json/raw_value simdutf8/public_imp smallvec/const_new socket2/all time/formatting time/macros \
         time/parsing tinystr/zerovec tokio/fs tokio/io-std tokio/io-util tokio/macros tokio/net tokio/process \
         tokio/rt-multi-thread tokio/signal tokio/sync tokio/time tokio-util/codec tokio-util/io \
         typenum/const-generics wasm-encoder/wasmparser x509-parser/verify xxhash-rust/xxh3 yasna/time yoke/derive \
         zerofrom/derive zeroize/derive zerotrie/yoke zerotrie/zerofrom zerovec/derive zerovec/yoke",
    ),
    ("They change only speed or layout", "miniz_oxide/simd object/unaligned simdutf8/aarch64_neon smallvec/union"),
    ("The system's time zones still come first", "jiff/tzdb-bundle-always"),
    (
        "They add to what Wasmtime's `Config` can select",
        "cranelift-bitset/* cranelift-codegen/* cranelift-entity/* pulley-interpreter/* regalloc2/* wasmtime*",
    ),
    (
        "Quinn builds only with a provider of rustls. docs/reference/embedding.md tells what a program with another must do",
        "rustls/ring tokio-postgres-rustls/ring tokio-rustls/ring",
    ),
];

/// The crates with a `links` key that a node may use, each with the reason.
const LINKS: [(&str, &str); 4] = [
    ("libsqlite3-sys", "Only a build script uses it, and the range of its versions is wide"),
    ("rayon-core", "All versions of Rayon use its one major version"),
    ("ring", "The key and the symbols contain its version"),
    ("zstd-sys", "All versions of `zstd` since 0.11 use its one major version"),
];

#[test]
fn a_node_turns_on_only_reviewed_features() {
    let packages = packages();
    let linked = tree("--package=dhow-node --all-features --edges=normal,no-proc-macro");
    assert!(linked.keys().any(|package| package.starts_with("serde_json ")));
    let mut unknown = Vec::new();
    for (package, enabled) in &linked {
        let Some(manifest) = packages.get(package) else { continue };
        let name = manifest["name"].as_str().unwrap();
        let chosen = chosen(enabled, &manifest["features"]).map(|feature| format!("{name}/{feature}"));
        unknown.extend(chosen.filter(|feature| !is_allowed(name, feature)));
    }
    assert!(
        unknown.is_empty(),
        "`dhow-node` turns on {unknown:?} in every program that embeds it. If a feature changes no behavior, add it to \
         `FEATURES`. Otherwise, enable it from a crate that the node does not use, such as `dhow-commands`"
    );
}

#[test]
fn a_node_links_only_reviewed_libraries() {
    let packages = packages();
    let built = tree("--package=dhow-node --all-features --edges=normal,build");
    let linking = built.keys().filter_map(|package| packages.get(package)).filter(|it| !it["links"].is_null());
    let names: BTreeSet<&str> = linking.map(|manifest| manifest["name"].as_str().unwrap()).collect();
    assert_eq!(names, LINKS.map(|(name, _)| name).into(), "a program can have only one version of each of these");
}

#[test]
fn even_the_smallest_binary_has_the_features_that_the_library_leaves_out() {
    let linked = tree("--package=dhow --no-default-features --features=minimal --edges=normal,no-proc-macro");
    for (name, feature) in [
        ("log ", "release_max_level_off"),
        ("serde_json ", "arbitrary_precision"),
        ("serde_json ", "preserve_order"),
        ("tracing ", "release_max_level_debug"),
    ] {
        let is_on = linked.iter().any(|(package, enabled)| package.starts_with(name) && enabled.contains(feature));
        assert!(is_on, "{name}lacks `{feature}`");
    }
}

fn is_allowed(name: &str, feature: &str) -> bool {
    FEATURES.iter().flat_map(|(_, list)| list.split(' ')).any(|pattern| {
        match (pattern.strip_prefix('*'), pattern.strip_suffix('*')) {
            (Some(end), _) => feature.strip_prefix(name) == Some(end),
            (_, Some(start)) => feature.starts_with(start),
            _ => feature == pattern,
        }
    })
}

/// Returns the enabled features that are not among the defaults, and that no other one implies.
fn chosen<'a>(enabled: &'a BTreeSet<String>, table: &'a Value) -> impl Iterator<Item = &'a String> {
    let implied_by = |feature: &str| {
        let entries = table[feature].as_array().into_iter().flatten();
        entries.filter_map(|entry| entry.as_str()?.split('/').next())
    };
    let mut pending: Vec<&str> = enabled.iter().flat_map(|feature| implied_by(feature)).chain(["default"]).collect();
    let mut implied = BTreeSet::new();
    while let Some(feature) = pending.pop() {
        if implied.insert(feature) {
            pending.extend(implied_by(feature));
        }
    }
    enabled.iter().filter(move |feature| !implied.contains(feature.as_str()))
}

/// Returns the manifests of other projects' packages, by `NAME vVERSION`.
fn packages() -> BTreeMap<String, Value> {
    let metadata = cargo("metadata --locked --format-version=1 --filter-platform=host-tuple");
    let metadata: Value = serde_json::from_str(&metadata).expect("cargo prints JSON");
    let foreign = metadata["packages"].as_array().into_iter().flatten().filter(|package| !package["source"].is_null());
    let key = |package: &Value| Some(format!("{} v{}", package["name"].as_str()?, package["version"].as_str()?));
    foreign.map(|package| (key(package).expect("a package has a name and a version"), package.clone())).collect()
}

/// Returns the enabled features by `NAME vVERSION`.
fn tree(selection: &str) -> BTreeMap<String, BTreeSet<String>> {
    let text = cargo(&format!("tree --locked --color=never --prefix=none --format={{p}}|{{f}} {selection}"));
    let lines = text.lines().filter_map(|line| line.trim_end_matches(" (*)").split_once('|'));
    let features = |list: &str| list.split_terminator(',').map(str::to_owned).collect();
    lines.map(|(package, list)| (package.trim_end_matches(" (proc-macro)").to_owned(), features(list))).collect()
}

fn cargo(args: &str) -> String {
    let output = Command::new(env!("CARGO")).args(args.split(' ')).output_in_time().expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}
