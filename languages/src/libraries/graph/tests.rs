use super::*;
use crate::libraries::LISTING;

const PACKAGE: (&str, &str) =
    ("package.json", r#"{"dependencies": {"@a/b": "^1", "express": "5"}, "devDependencies": {"tool": "1"}}"#);
const PYPROJECT: (&str, &str) =
    ("pyproject.toml", "[project]\ndependencies = ['A_b[Pic]', 'sqlalchemy', \"numpy; os_name == 'nt'\"]");

/// Each lock file also has obstacles that are optional, for development or for another platform.
const NPM: &str = r#"{"packages": {
    "node_modules/@a/b": {"dependencies": {"c": "1"}, "optionalDependencies": {"canvas": "1"}},
    "node_modules/@a/b/node_modules/c": {"link": true, "resolved": "packages/c"},
    "packages/c": {"dependencies": {"sharp": "1"}},
    "node_modules/c": {"dependencies": {"sqlite3": "1"}},
    "node_modules/tool": {"dependencies": {"c": "2"}},
    "node_modules/sharp": {}, "node_modules/canvas": {}, "node_modules/sqlite3": {}}}"#;
const NPM_1: &str = r#"{"dependencies": {
    "@a/b": {"requires": {"c": "1", "canvas": "1"}, "dependencies": {"c": {"requires": {"sharp": "1"}}}},
    "c": {"requires": {"sqlite3": "1"}}, "sharp": {}, "canvas": {"optional": true}, "sqlite3": {}}}"#;
const PNPM_9: &str = "
importers:
  .:
    dependencies:
      '@a/b':
        specifier: ^1
        version: 1.0.0(d@1.0.0)
snapshots:
  '@a/b@1.0.0(d@1.0.0)':
    dependencies:
      c: 1.0.0
    optionalDependencies:
      canvas: 1.0.0
  c@1.0.0:
    dependencies:
      sharp: 1.0.0
  c@2.0.0:
    dependencies:
      sqlite3: 1.0.0
";
const PNPM_6: &str = "
dependencies:
  '@a/b':
    version: 1.0.0
packages:
  /@a/b@1.0.0:
    dependencies:
      c: 1.0.0
  /c@1.0.0:
    dependencies:
      sharp: 1.0.0
";
const YARN_1: &str = r#"
"@a/b@^0", "@a/b@^1":
  dependencies:
    c "^1 || ^3"
  optionalDependencies:
    canvas "1"
"c@^1 || ^3":
  dependencies:
    sharp "1"
c@2:
  dependencies:
    sqlite3 "1"
"#;
const YARN_4: &str = r#"
"@a/b@npm:^0, @a/b@npm:^1":
  dependencies:
    c: "npm:1"
    canvas: "npm:1"
  dependenciesMeta:
    canvas:
      optional: true
"c@npm:1":
  dependencies:
    sharp: "npm:1"
"#;
const UV: &str = r#"
[[package]]
name = "a-b"
dependencies = [{name = "cffi", marker = "platform_python_implementation == 'PyPy'"}, {name = "c"}]
optional-dependencies = {pic = [{name = "pillow"}], xml = [{name = "lxml"}]}
[[package]]
name = "c"
dependencies = [{name = "psutil", marker = "python_full_version >= '3.9' and (os_name == 'nt' or 'lin' in sys_platform)"}]
[[package]]
name = "sqlalchemy"
dependencies = [{name = "greenlet"}]
"#;
const POETRY: &str = r#"
[[package]]
name = "a-b"
extras = {pic = ["Pillow (>=9)"], xml = ["lxml"]}
[package.dependencies]
c = "*"
cffi = {version = "*", markers = 'python_version < "3.9"'}
lxml = {version = "*", optional = true, markers = 'extra == "xml"'}
[[package]]
name = "c"
dependencies.psutil = [{version = "1", markers = 'os_name == "nt"'}, {version = "2", markers = 'os_name != "nt"'}]
"#;
const COMPILED: &str = "\
a-b==1  # via -r requirements.in
c==1
    # via a-b
greenlet==1 \\
    --hash=sha256:0
    # via sqlalchemy
lxml==1
    # via
    #   -r requirements.in
    #   c
cffi==1 ; os_name == 'nt'
    # via c
psutil==1
    # via c
sqlalchemy==2
";
const CARGO: &str = r#"
package = [
    {name = "a", version = "1.0.0", dependencies = ["b 1.0.0"]},
    {name = "b", version = "1.0.0", dependencies = ["polling"]},
    {name = "b", version = "2.0.0", dependencies = ["openssl"]},
    {name = "reqwest", version = "1.0.0", dependencies = ["native-tls"]},
]"#;

#[test]
fn obstacles_are_found_with_their_paths() {
    let go = ("go.mod", "require a/v2 v2\nrequire github.com/dgraph-io/badger/v4 v4 // indirect");
    let aliases = r#"{"dependencies": {"sqlite3": "npm:better-sqlite3@11", "a": "npm:sharp@1"}}"#;
    let listing = "github.com/dgraph-io/badger/v4 badger/y\na/v2 a/x badger/y\n. own a/x fmt\n";
    let manifest = "[dependencies]\na = '1'\nreqwest = '1'\nactix-web = '4'\nopenssl = {optional = true}";
    for (entry, files, expected) in [
        ("npm start", &[PACKAGE, ("package-lock.json", NPM)][..], "./packages/c>sharp"),
        ("npm start", &[PACKAGE, ("package-lock.json", NPM_1)], "@a/b>c>sharp"),
        ("npm start", &[PACKAGE, ("pnpm-lock.yaml", PNPM_9)], "@a/b>c>sharp"),
        ("npm start", &[PACKAGE, ("pnpm-lock.yaml", PNPM_6)], "@a/b>c>sharp"),
        ("npm start", &[PACKAGE, ("yarn.lock", YARN_1)], "@a/b>c>sharp"),
        ("npm start", &[PACKAGE, ("yarn.lock", YARN_4)], "@a/b>c>sharp"),
        ("npm start", &[("package.json", r#"{"dependencies": {"sharp": "1"}}"#), ("package-lock.json", "[")], "sharp"),
        ("npm start", &[("package.json", "{}"), ("package-lock.json", NPM)], "./packages/c>sharp"),
        ("npm start", &[("package.json", aliases)], "sharp"),
        ("a:app", &[PYPROJECT, ("uv.lock", UV)], "A_b>pillow A_b>c>psutil"),
        ("a:app", &[PYPROJECT, ("poetry.lock", POETRY)], "A_b>Pillow A_b>c>psutil"),
        ("a:app", &[("requirements.txt", COMPILED)], "lxml a-b>c>psutil"),
        ("./cmd", &[go, (LISTING, listing)], "a>github.com/dgraph-io/badger"),
        ("./cmd", &[go], "go.mod>github.com/dgraph-io/badger?"),
        ("a.rs", &[("Cargo.toml", manifest), ("Cargo.lock", CARGO)], "actix-web a>b>polling?"),
    ] {
        let read = |path: &str| files.iter().find(|file| file.0 == path).map(|file| file.1.to_owned());
        let describe =
            |it: Obstacle| [it.through, vec![it.name]].concat().join(">") + if it.is_certain { "" } else { "?" };
        let found: Vec<_> = obstacles(Language::of_entry(entry).0, &read, &[]).into_iter().map(describe).collect();
        assert_eq!(found.join(" "), expected, "{files:?}");
    }
}
