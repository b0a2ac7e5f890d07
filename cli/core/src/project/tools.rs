//! The programs that builds need, and the commands that install them.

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

/// Installation commands by program.
const INSTALL: [(&str, &str); 13] = [
    ("cargo", "curl --proto '=https' -sSf https://sh.rustup.rs | sh"),
    ("node", "sudo apt install nodejs npm, or see https://nodejs.org/en/download"),
    ("npm", "sudo apt install npm, or see https://nodejs.org/en/download"),
    ("npx", "sudo apt install npm, or see https://nodejs.org/en/download"),
    ("pnpm", "npm install --global pnpm"),
    ("yarn", "npm install --global yarn"),
    ("python3", "sudo apt install python3 python3-venv"),
    ("componentize-py", "pip install componentize-py"),
    ("go", "sudo apt install golang-go, or see https://go.dev/doc/install"),
    ("tinygo", "see https://tinygo.org/getting-started/install/"),
    ("make", "sudo apt install make"),
    ("spin", "see https://spinframework.dev/install"),
    ("wash", "see https://wasmcloud.com/docs/installation"),
];

impl Tool {
    /// A program on `PATH`.
    pub fn program(name: &str) -> Self {
        let known = INSTALL.iter().find(|(program, _)| *program == name);
        let install = known.map_or("install it, or add its directory to PATH", |(_, install)| install);
        Self { name: name.to_owned(), check: format!("command -v {name}"), install: install.to_owned() }
    }

    /// Python's support for virtual environments, which Debian packages separately.
    pub fn python_venv() -> Self {
        Self {
            name: "Python's venv module".to_owned(),
            check: "python3 -c 'import ensurepip'".to_owned(),
            install: "sudo apt install python3-venv".to_owned(),
        }
    }

    /// The C compiler of a Makefile that follows the SDK's convention.
    pub(super) fn wasi_sdk() -> Self {
        Self {
            name: "the WASI SDK".to_owned(),
            check: "command -v \"${WASI_CC:-${WASI_SDK_PATH:-/opt/wasi-sdk}/bin/clang}\"".to_owned(),
            install: "unpack a release of https://github.com/WebAssembly/wasi-sdk, and set WASI_SDK_PATH".to_owned(),
        }
    }

    fn rust_target(target: &str) -> Self {
        Self {
            name: format!("the Rust target {target}"),
            check: format!("test -d \"$(rustc --print target-libdir --target {target})\""),
            install: format!("rustup target add {target}"),
        }
    }

    /// The tools that can be read from a shell command: the programs that it starts by name, and Rust targets.
    pub fn of_command(command: &str) -> Vec<Self> {
        let is_plain = |word: &&str| word.chars().all(|c| c.is_ascii_alphanumeric() || "-_+".contains(c));
        let words = shlex::split(command).unwrap_or_default();
        let mut tools = Vec::new();
        for words in words.split(|word| matches!(word.as_str(), "&&" | "||" | "|" | ";")) {
            let program = words.iter().map(String::as_str).find(|word| !word.contains('='));
            tools.extend(program.filter(|name| is_plain(name) && *name != "cd").map(Self::program));
            let parts = words.iter().flat_map(|word| word.split('=')).filter(|_| program == Some("cargo"));
            tools.extend(parts.filter(|part| is_plain(part) && part.starts_with("wasm32-")).map(Self::rust_target));
        }
        tools
    }

    /// The tools of each language's default build.
    pub fn by_language() -> [(&'static str, Vec<Self>); 4] {
        [
            ("Rust", vec![Self::program("cargo"), Self::rust_target("wasm32-wasip2")]),
            ("JavaScript and TypeScript", vec![Self::program("node"), Self::program("npm")]),
            ("Python", vec![Self::program("python3"), Self::python_venv()]),
            ("Go", vec![Self::program("go")]),
        ]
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
