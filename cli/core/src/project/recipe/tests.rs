use super::*;
use dhow_languages::rust::CARGO;
use dhow_languages::tools::Tool;

const CDYLIB: &str = "[package]\nname = 'a'\n[lib]\ncrate-type = ['cdylib']\n";
const PACKAGE: &str = r#"{"scripts": {"build": "x"}}"#;

fn detect(files: &[(&str, &str)], profile: Profile) -> Result<Option<Recipe>, RecipeError> {
    super::detect(&|path| files.iter().find(|(name, _)| *name == path).map(|(_, text)| (*text).to_owned()), profile)
}

fn path(text: &str) -> Output {
    Output::Path(text.to_owned())
}

#[test]
fn each_kind_of_project_runs_its_own_build() {
    let old_target = "component.a.build.command = 'cargo b --target wasm32-wasi && ls wasm32-wasip2/'";
    let spin = "[component.a]\nsource = 'a.wasm'\nbuild = {command = ['one', 'two'], workdir = 'a'}\n[component.b]\n";
    let wash = "build: {command: make it, component_path: out/a.wasm}";
    let site = "app.include = ['dist/a.js']\nbuild.command = 'make'";
    let release = "cargo build --target wasm32-wasip2 --release";
    let json = format!("{release} --message-format json-render-diagnostics");
    for (files, commands, output) in [
        (&[("Cargo.toml", CDYLIB)][..], &[&*json][..], Output::Reported(&CARGO)),
        (&[("Cargo.toml", "[package]"), ("src/main.rs", "")], &[&json], Output::Reported(&CARGO)),
        (&[("Cargo.toml", CDYLIB), ("dhow.toml", "build.output = 'x.wasm'")], &[release], path("x.wasm")),
        (&[("package.json", PACKAGE), ("index.html", "")], &["npm run build"], Output::Search),
        (
            &[("package.json", "{}"), ("dhow.toml", "app = {entry = 'a.ts', commands = ['b c.ts']}")],
            &["sh .dhow/build.sh a.ts 'b c.ts'"],
            path(".dhow/app.wasm"),
        ),
        (
            &[("package.json", PACKAGE), ("dhow.toml", "app.entry = 'node a.js'")],
            &["node .dhow/node/project/build.mjs"],
            path(".dhow/image"),
        ),
        (&[("package.json", PACKAGE), ("pnpm-lock.yaml", "")], &["pnpm run build"], Output::Search),
        (&[("go.mod", "module a")], &["GOOS=wasip1 GOARCH=wasm go build -o app.wasm"], Output::Search),
        (&[("spin.toml", spin), ("Cargo.toml", CDYLIB)], &["one", "two"], path("spin.toml")),
        (&[("spin.toml", "[[component]]\nbuild.command = 'old'")], &["old"], path("spin.toml")),
        (&[("spin.toml", old_target)], &["cargo b --target wasm32-wasip1 && ls wasm32-wasip2/"], path("spin.toml")),
        (
            &[("spin.toml", old_target), ("rust-toolchain", "1.70")],
            &["cargo b --target wasm32-wasi && ls wasm32-wasip2/"],
            path("spin.toml"),
        ),
        (&[(".wash/config.yaml", wash), ("Cargo.toml", CDYLIB)], &["make it"], path("out/a.wasm")),
        (&[(".wash/config.yaml", "dev: {}"), ("Cargo.toml", CDYLIB)], &[&json], Output::Reported(&CARGO)),
        (&[("index.html", ""), ("package.json", "{}")], &[], path(".")),
        (&[("dhow.toml", "\u{feff}[build]\r\ncommand = 'make'\r\n")], &["make"], Output::Search),
        (&[("dhow.toml", "build.output = 'public'")], &[], path("public")),
        (&[("dhow.toml", site), ("pyproject.toml", "")], &["make"], Output::Search),
        (&[("dhow.toml", site), ("go.mod", "module a")], &["make"], Output::Search),
        (
            &[
                ("dhow.toml", "app.include = ['data']\nbuild.command = 'make'"),
                ("pyproject.toml", "project.dependencies = []"),
            ],
            &["make"],
            path(".dhow/app.wasm"),
        ),
    ] {
        let recipe = detect(files, Profile::Release).unwrap().unwrap();
        let found: Vec<&str> = recipe.steps.iter().map(|step| step.command.as_str()).collect();
        assert_eq!((found.as_slice(), &recipe.output), (commands, &output), "{files:?}");
    }
}

#[test]
fn the_entry_selects_the_language() {
    for (entry, tool) in [("./cmd/a", "go"), ("a.b:app", "python3"), ("src/a.ts", "node")] {
        let settings = format!("app.entry = '{entry}'");
        let files = [("dhow.toml", &*settings), ("package.json", PACKAGE), ("go.mod", "module a")];
        let tools = detect(&files, Profile::Release).unwrap().unwrap().tools();
        assert!(tools.contains(&Tool::program(tool)), "{entry}: {tools:?}");
    }
    let error = detect(&[("dhow.toml", "app.entry = 'a.py'")], Profile::Release).unwrap_err().to_string();
    assert!(error.starts_with("go.mod: `entry` in dhow.toml has the form for Go"), "{error}");
}

#[test]
fn workspaces_and_libraries_are_not_components() {
    for files in [
        &[("Cargo.toml", "[workspace]")][..],
        &[("Cargo.toml", "[package]\nname = 'shared'")],
        &[("package.json", r#"{"workspaces": ["a"], "scripts": {"build": "x"}}"#)],
        &[("pyproject.toml", "[tool.ruff]")],
        &[],
    ] {
        assert_eq!(detect(files, Profile::Release), Ok(None), "{files:?}");
    }
}

#[test]
fn the_development_profile_is_used_unless_the_output_is_given() {
    let command = |files| detect(files, Profile::Development).unwrap().unwrap().steps.remove(0).command;
    assert!(command(&[("Cargo.toml", CDYLIB)]).contains("--profile dhow-dev"));
    assert!(command(&[("Cargo.toml", CDYLIB), ("dhow.toml", "build.output = 'a'")]).ends_with("--release"));
}

#[test]
fn python_dependencies_are_quoted_and_may_pin_the_compiler() {
    let setup = |text| detect(&[("pyproject.toml", text)], Profile::Release).unwrap().unwrap().setup.unwrap();
    let (plain, pinned) =
        (setup("project.dependencies = ['a>=1; b']"), setup("project.dependencies = ['componentize-py']"));
    assert!(plain.step.command.contains("-- 'a>=1; b' 'componentize-py=="), "{}", plain.step.command);
    assert!(pinned.step.command.ends_with("-- componentize-py") && pinned.input != plain.input);
}

#[test]
fn mistakes_name_their_file_and_key() {
    for (file, text, says) in [
        ("dhow.toml", "[build]\ncomand = 'x'", "unknown field `comand`"),
        ("dhow.toml", "[build]\nwatch = 'src'", "line 2"),
        ("dhow.toml", "build.watch = ['a/***']", "`a/***` is not a valid pattern"),
        ("dhow.toml", "build.output = 'dist\\a.wasm'", "must use `/`"),
        ("dhow.toml", "build = {command = 'x', timeout-seconds = 0}", "at least 1"),
        ("dhow.toml", "name = 'a'", "needs a `command`"),
        ("package.json", "{", "line 1"),
        ("spin.toml", "component.a.build.command = 1", "`build.command` must be"),
    ] {
        let message = detect(&[(file, text)], Profile::Release).unwrap_err().to_string();
        assert!(message.starts_with(file) && message.contains(says), "{message}");
    }
}

#[test]
fn a_go_command_must_build_with_the_overlay() {
    for (settings, expected) in [
        ("[app]", Ok(".dhow/image/app.wasm")),
        ("app.include = ['static']", Ok(".dhow/image")),
        ("app.entry = '.'\nbuild.command = 'make web && go run .dhow/go/build.go -tags a'", Ok(".dhow/image/app.wasm")),
        ("app.entry = '.'\nbuild = {command = 'make', output = 'a.wasm'}", Ok("a.wasm")),
        ("app.entry = '.'\nbuild.command = 'go build'", Err(true)),
    ] {
        let read =
            |path: &str| (path == SETTINGS).then(|| settings.to_owned()).or((path == "go.mod").then(String::new));
        let found = super::detect(&read, Profile::Release).map(|recipe| recipe.unwrap().output);
        let found = found.map_err(|error| error.to_string().contains("instead of `go build`"));
        assert_eq!(found, expected.map(|path| Output::Path(path.to_owned())), "{settings}");
    }
}
