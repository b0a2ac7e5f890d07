//! The build of a Go component.
//!
//! With `[app]`, a Go program runs the compiler, because the overlay depends on the toolchain's own files.

use super::{GO_IMAGE, Output, Packer, Profile, Read, Recipe, SETTINGS, Settings};
use crate::templates::File;
use serde_json::json;

const PROGRAM: &str = ".dhow/go/build.go";

const FILES: [&[(&str, &str)]; 9] = [
    &[("go/build.go", include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/build/build.go"))), ("go/handler.go", include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/runtime/handler.go")))],
    &[("go/drivers/mattn/driver.go", include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/packages/mattn/driver.go"))), ("go/drivers/modernc/driver.go", include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/packages/modernc/driver.go"))), ("go/drivers/modernc/lib/codes.go", include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/packages/modernc/lib/codes.go")))],
    &[("go/std/crypto/x509/dhow.go", include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/runtime/std/crypto/x509/dhow.go"))), ("go/std/os/dhow.go", include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/runtime/std/os/dhow.go"))), ("go/std/os/signal/dhow.go", include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/runtime/std/os/signal/dhow.go"))), ("go/std/time/dhow.go", include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/runtime/std/time/dhow.go")))],
    &[("go/std/syscall/dhow.go", include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/runtime/std/syscall/dhow.go"))), ("go/std/syscall/dhow_options.go", include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/runtime/std/syscall/dhow_options.go")))],
    &[("go/std/net/dhow_lookup.go", include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/runtime/std/net/dhow_lookup.go"))), ("go/std/net/dhow_socket.go", include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/runtime/std/net/dhow_socket.go"))), ("go/std/net/dhow_udp.go", include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/runtime/std/net/dhow_udp.go")))],
    &[("go/std/dhow/node/node.go", include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/runtime/std/dhow/node/node.go"))), ("go/std/dhow/sqlite/conn.go", include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/runtime/std/dhow/sqlite/conn.go"))), ("go/std/dhow/sqlite/rows.go", include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/runtime/std/dhow/sqlite/rows.go"))), ("go/std/dhow/sqlite/source.go", include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/runtime/std/dhow/sqlite/source.go")))],
    // The projects of earlier releases have copies of these.
    &[("go/std/dhow/sqlite/statements.go", include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/runtime/std/dhow/sqlite/statements.go"))), ("go/std/dhow/sqlite/values_wasip1.go", include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/runtime/std/dhow/sqlite/values_wasip1.go")))],
    &[("go/std/dhow/wasmhttp/doc.go", include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/runtime/std/dhow/wasmhttp/doc.go"))), ("go/std/dhow/wasmhttp/http_wasip1.go", include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/runtime/std/dhow/wasmhttp/http_wasip1.go")))],
    &[("go/std/dhow/wasmhttp/memory_wasip1.go", include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../languages/go/runtime/std/dhow/wasmhttp/memory_wasip1.go")))],
];

pub(super) fn recipe(text: &str, read: Read<'_>, _: Profile) -> Result<Option<Recipe>, String> {
    let settings = read(SETTINGS).map(|text| Settings::parse(&text)).transpose()?.unwrap_or_default();
    let Some(app) = settings.app.as_ref().filter(|_| !settings.is_for_site()) else {
        let command = match text.contains("bytecodealliance/componentize-go") {
            true => "go tool componentize-go build -o app.wasm",
            false => "GOOS=wasip1 GOARCH=wasm go build -o app.wasm",
        };
        return Ok(Some(Recipe::new(&[command], Output::Search)));
    };
    // Otherwise the result of an earlier build would be deployed.
    if settings.build.output.is_none() && settings.build.command.is_some_and(|command| !command.contains(PROGRAM)) {
        return Err(format!(
            "with `[app]`, the `command` in {SETTINGS} must run `go run {PROGRAM}` instead of `go build`, with the same flags"
        ));
    }
    let output = if app.include.is_empty() { ".dhow/image/app.wasm" } else { GO_IMAGE };
    let mut recipe = Recipe::new(&[&format!("go run {PROGRAM}")], Output::Path(output.to_owned()));
    recipe.packer = Packer::Go;
    // The program itself runs on this machine.
    recipe.steps[0].env = ["GOOS", "GOARCH"].map(|name| (name.to_owned(), String::new())).to_vec();
    let text = json!({"entry": app.entry.as_deref().unwrap_or("."), "include": app.include}).to_string();
    let embedded = FILES.into_iter().flatten().map(|&(path, text)| File { path, text: text.to_owned() });
    recipe.files = embedded.chain([File { path: "go/settings.json", text }]).collect();
    Ok(Some(recipe))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_must_build_with_the_overlay() {
        for (settings, expected) in [
            ("[app]", Ok(".dhow/image/app.wasm")),
            ("app.include = ['static']", Ok(".dhow/image")),
            (
                "app.entry = '.'\nbuild.command = 'make web && go run .dhow/go/build.go -tags a'",
                Ok(".dhow/image/app.wasm"),
            ),
            ("app.entry = '.'\nbuild = {command = 'make', output = 'a.wasm'}", Ok("a.wasm")),
            ("app.entry = '.'\nbuild.command = 'go build'", Err(true)),
        ] {
            let read =
                |path: &str| (path == SETTINGS).then(|| settings.to_owned()).or((path == "go.mod").then(String::new));
            let found = Recipe::detect(&read, Profile::Release).map(|recipe| recipe.unwrap().output);
            let found = found.map_err(|error| error.to_string().contains("instead of `go build`"));
            assert_eq!(found, expected.map(|path| Output::Path(path.to_owned())), "{settings}");
        }
    }
}
