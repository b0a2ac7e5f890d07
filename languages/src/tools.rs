//! The programs that builds need, and the commands that install them.

use crate::recipe::Read;
use std::path::Path;

/// A program, or a part of one, that a build needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tool {
    /// The name in messages.
    pub name: String,
    /// A shell command that succeeds if the tool is installed.
    pub check: String,
    /// The installation command, or instructions.
    pub install: String,
}

/// A heading for `dhow doctor`, and the tools below it.
type Group = (&'static str, Vec<Tool>);

type ProgramCheck = fn(&[u8]) -> Result<(), &'static str>;

/// A language's tools, and the files that they write.
pub struct Toolchain {
    /// Installation commands by program.
    pub(crate) install: &'static [(&'static str, &'static str)],
    /// The tools of the default build.
    pub(crate) default: fn() -> Option<Group>,
    /// The tools that a program needs for these arguments.
    pub(crate) of_arguments: fn(&str, &[&str]) -> Vec<Tool>,
    /// A tool that the files of a component with `dhow.toml` call for.
    pub(crate) of_files: fn(Read<'_>) -> Option<Tool>,
    /// Adapts a command of `spin.toml` to current tools.
    pub modernize: fn(&str, Read<'_>) -> String,
    /// Refuses a built program that is known to fail without an error.
    pub check_program: Option<ProgramCheck>,
    /// Files that a build updates before it uses them, so that their change needs no further build.
    pub lock_files: &'static [&'static str],
    /// Files that are never sources, in the syntax of `.gitignore`.
    pub generated: &'static [&'static str],
    /// The names of folders that have only installed or compiled modules.
    pub(crate) module_folders: &'static [&'static str],
    /// A file that marks such a folder, whatever its name.
    pub environment_marker: Option<&'static str>,
}

impl Toolchain {
    pub(crate) const NONE: Self = Self {
        install: &[],
        default: || None,
        of_arguments: |_, _| Vec::new(),
        of_files: |_| None,
        modernize: |command, _| command.to_owned(),
        check_program: None,
        lock_files: &[],
        generated: &[],
        module_folders: &[],
        environment_marker: None,
    };

    /// The toolchains of all languages.
    pub fn all() -> impl Iterator<Item = &'static Self> {
        crate::ALL.iter().map(|language| &language.toolchain)
    }

    /// Whether a folder has only installed or compiled modules. `has` checks for a file in it.
    pub fn owns(folder: &Path, has: &dyn Fn(&str) -> bool) -> bool {
        let is_named = |it: &Self| it.module_folders.iter().any(|name| folder.ends_with(name));
        Self::all().any(|it| is_named(it) || it.environment_marker.is_some_and(has))
    }
}

/// Installation commands of the programs that belong to no language.
const INSTALL: [(&str, &str); 3] = [
    ("make", "sudo apt install make"),
    ("spin", "see https://spinframework.dev/install"),
    ("wash", "see https://wasmcloud.com/docs/installation"),
];

impl Tool {
    /// A program on `PATH`.
    pub fn program(name: &str) -> Self {
        let known =
            INSTALL.iter().chain(Toolchain::all().flat_map(|it| it.install)).find(|(program, _)| *program == name);
        let install = known.map_or("install it, or add its directory to PATH", |(_, install)| install);
        Self { name: name.to_owned(), check: format!("command -v {name}"), install: install.to_owned() }
    }

    /// The tools that can be read from a shell command: the programs that it starts by name, and their parts.
    pub fn of_command(command: &str) -> Vec<Self> {
        let is_plain = |word: &&str| word.chars().all(|c| c.is_ascii_alphanumeric() || "-_+".contains(c));
        let words = shlex::split(command).unwrap_or_default();
        let mut tools = Vec::new();
        for words in words.split(|word| matches!(word.as_str(), "&&" | "||" | "|" | ";")) {
            let program = words.iter().map(String::as_str).find(|word| !word.contains('='));
            tools.extend(program.filter(|name| is_plain(name) && *name != "cd").map(Self::program));
            let parts: Vec<_> = words.iter().flat_map(|word| word.split('=')).filter(is_plain).collect();
            tools.extend(Toolchain::all().flat_map(|it| (it.of_arguments)(program.unwrap_or_default(), &parts)));
        }
        tools
    }

    /// The tools of each language's default build.
    pub fn by_language() -> Vec<Group> {
        Toolchain::all().filter_map(|it| (it.default)()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_names_its_tools() {
        for (command, expected) in [
            ("cargo build --target=wasm32-wasip1", &["cargo", "the Rust target wasm32-wasip1"][..]),
            ("GOOS=wasip1 GOARCH=wasm go build", &["go"]),
            ("clang --target=wasm32-wasip2 a.c", &["clang"]),
            ("cd a && CFLAGS='-O2 -g' make | tee log", &["make", "tee"]),
            ("./build.sh", &[]),
            ("$(touch x) y", &[]),
            ("", &[]),
        ] {
            let names: Vec<String> = Tool::of_command(command).into_iter().map(|tool| tool.name).collect();
            assert_eq!(names, expected, "{command}");
        }
    }
}
