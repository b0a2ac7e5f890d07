//! All that the driver knows about particular crates.

use crate::edit::Change::{Add, Append, Begin, Include, Replace};
use crate::edit::Edit;

/// Versions that fail on WASI, and that `cargo update` replaces with one that works.
pub const OUTDATED: &[(&str, &str)] = &[
    ("tokio", "1..1.51"),
    ("mio", "1..1.2"),
    ("socket2", "0.5..0.5.10"),
    ("socket2", "0.6..0.6.3"),
    ("hyper-util", "0.1..0.1.17"),
    ("reqwest", "0.12..0.12.23"),
    ("reqwest", "0.13..0.13.3"),
    ("rustls-native-certs", "0.8..0.8.1"),
    ("aws-lc-rs", "1..1.17.3"),
    ("whoami", "1..1.5"),
    ("ring", "0.17..0.17.14"),
    ("tempfile", "3..3.24"),
    ("url", "2..2.5.5"),
];

/// Crates that need a C compiler.
pub const WITH_C: &[&str] =
    &["aws-lc-sys", "bzip2-sys", "libmimalloc-sys", "libsqlite3-sys", "lz4-sys", "onig_sys", "ring", "zstd-sys"];

/// A use of a crate that the user must know about.
pub struct Obstacle {
    pub name: &'static str,
    pub versions: &'static str,
    /// All must be on, or off after `!`.
    pub features: &'static [&'static str],
    pub is_fatal: bool,
    pub message: &'static str,
}

pub const OBSTACLES: &[Obstacle] = &[
    Obstacle {
        name: "openssl-sys",
        versions: "0..",
        features: &[],
        is_fatal: true,
        message: "OpenSSL does not build for WASI\nhint: in Cargo.toml, select that dependency's feature for rustls in place of native-tls",
    },
    Obstacle {
        name: "actix-server",
        versions: "0..3",
        features: &[],
        is_fatal: true,
        message: "it needs threads, and does not build for WASI\nhint: use axum",
    },
    Obstacle {
        name: "polling",
        versions: "0..3.13",
        features: &[],
        is_fatal: true,
        message: "it does not build for WASI\nhint: turn off the feature that brings it, or use tokio in place of async-std or smol",
    },
    Obstacle {
        name: "libsqlite3-sys",
        versions: "0..",
        features: &["!bundled"],
        is_fatal: true,
        message: "WASI has no system library for SQLite\nhint: in Cargo.toml, turn on the feature `bundled`",
    },
    Obstacle {
        name: "reqwest",
        versions: "0..0.12",
        features: &[],
        is_fatal: true,
        message: "it takes WASI for a browser\nhint: use reqwest 0.12 or newer",
    },
    Obstacle {
        name: "reqwest",
        versions: "0.12..0.13",
        features: &["default"],
        is_fatal: false,
        message: "it uses rustls in place of OpenSSL. To have rustls in Cargo.lock, turn off the default features and select `rustls-tls-native-roots`",
    },
    Obstacle {
        name: "sqlx-sqlite",
        versions: "0..",
        features: &[],
        is_fatal: false,
        message: "each connection needs a thread, so opening one fails. Use rusqlite or PostgreSQL",
    },
];

/// A part of a crate that compiles for WASI, but gives wrong values there.
pub struct Pitfall {
    pub name: &'static str,
    /// A word by which the project's own code uses it.
    pub word: &'static str,
    /// A call by which another library uses it. Many only name the type, to convert it.
    pub call: Option<&'static str>,
    pub message: &'static str,
}

pub const PITFALLS: &[Pitfall] = &[
    Pitfall {
        name: "chrono",
        word: "Local",
        call: Some("Local::now("),
        message: "`chrono::Local` is always UTC, whatever `TZ` says. Use `Utc`, or a zone of chrono-tz",
    },
    Pitfall {
        name: "rusqlite",
        word: "localtime",
        call: None,
        message: "SQLite's `localtime` is always UTC, whatever `TZ` says. Convert the time in Rust, with chrono-tz",
    },
];

/// An edit only renames, changes a `cfg`, or inserts a call. Code belongs in `runtime`, where Clippy reads it.
pub const EDITS: &[Edit] = &[
    Edit {
        name: "tokio",
        versions: "1.51..",
        tested: "1.55.1",
        reason: "its sockets need `--cfg tokio_unstable`, which a user's RUSTFLAGS would replace",
        until: "its support for WASI is stable",
        changes: &[
            ("src/lib.rs", Replace("not(tokio_unstable),\n    target_family = \"wasm\",", "any(),\n")),
            ("src/net/tcp/stream.rs", Replace("all(tokio_unstable, target_os", "all(target_os")),
            ("src/net/tcp/listener.rs", Replace("cfg_unstable! {", "cfg_net! {")),
        ],
    },
    Edit {
        name: "tokio",
        versions: "1.51..",
        tested: "1.55.1",
        reason: "workers and blocking tasks need threads",
        until: "WASI has threads",
        changes: &[
            ("src/runtime/builder.rs", Begin("pub fn new_multi_thread(", "return Self::new_current_thread();")),
            (
                "src/runtime/blocking/pool.rs",
                Begin("fn spawn_task(&self, task: Task, rt:", "return spawn_without_thread(task, rt);"),
            ),
            ("src/runtime/blocking/pool.rs", Include("pool.rs")),
            ("src/task/blocking.rs", Begin("pub fn block_in_place<", "return f();")),
            (
                "src/future/block_on.rs",
                Replace("let mut e = ", "#[cfg(target_os = \"wasi\")] return complete_at_once(f); let mut e = "),
            ),
            ("src/future/block_on.rs", Include("blocking.rs")),
        ],
    },
    Edit {
        name: "tokio",
        versions: "1.51..",
        tested: "1.55.1",
        reason: "it has no `signal` for WASI",
        until: "WASI has a stop signal that tokio supports",
        changes: &[
            ("Cargo.toml", Replace("\nsignal = [", "\nsignal = [\"net\",")),
            ("src/lib.rs", Append("#[cfg(feature = \"signal\")] #[path = \"dhow_signal.rs\"] pub mod signal;")),
            ("src/dhow_signal.rs", Add("signal.rs")),
        ],
    },
    Edit {
        name: "socket2",
        versions: "0.5.10..0.6",
        tested: "0.5.10",
        reason: "only 0.6 supports WASI",
        until: "libraries have left 0.5",
        changes: &[
            (
                "Cargo.toml",
                Replace(
                    "\n[lib]\n",
                    "\n[dependencies.next]\npackage = \"socket2\"\nversion = \"0.6.3\"\nfeatures = [\"all\"]\n[lib]\n",
                ),
            ),
            ("src/lib.rs", Add("socket2.rs")),
        ],
    },
    Edit {
        name: "hyper-util",
        versions: "0.1.22..",
        tested: "0.1.23",
        reason: "it leaves its TCP connector out of all WebAssembly targets",
        until: "it exempts WASI",
        changes: &[
            ("Cargo.toml", Replace("target_family = \"wasm\"", "target_os = \"unknown\"")),
            ("src/client", Replace("target_family = \"wasm\"", "target_os = \"unknown\"")),
        ],
    },
    Edit {
        name: "reqwest",
        versions: "0.12..0.13",
        tested: "0.12.28",
        reason: "it takes WASI for a browser, and defaults to OpenSSL",
        until: "applications have moved to 0.13, which does neither",
        changes: &[
            // Releases quote the condition in different ways. With another key, it never holds.
            ("Cargo.toml", Replace("(target_arch = ", "(target_os = ")),
            ("Cargo.toml", Replace("default = [\n    \"default-tls\"", "default = [\n    \"rustls-tls-native-roots\"")),
            ("src", Replace("target_arch = \"wasm32\"", "target_os = \"unknown\"")),
        ],
    },
    Edit {
        name: "rustls-native-certs",
        versions: "0.8.1..",
        tested: "0.8.5",
        reason: "it has no source of certificates on WASI",
        until: "WASI has a trust store",
        changes: &[("src/lib.rs", Include("native_certs.rs"))],
    },
    Edit {
        name: "rustls-native-certs",
        versions: "0.7..0.8",
        tested: "0.7.3",
        reason: "it has no source of certificates on WASI",
        until: "libraries have moved to 0.8",
        changes: &[("src/lib.rs", Include("native_certs_0_7.rs"))],
    },
    Edit {
        name: "rustls-platform-verifier",
        versions: "0.5..",
        tested: "0.7.1",
        reason: "it trusts only compiled-in certificates on WASI",
        until: "it uses rustls-native-certs there",
        changes: &[
            (
                "src/verification/others.rs",
                Replace(
                    "webpki_root_certs::TLS_SERVER_ROOT_CERTS.iter().cloned()",
                    "load_roots_of_node().map_err(TlsError::General)?",
                ),
            ),
            ("src/verification/others.rs", Include("roots.rs")),
        ],
    },
    Edit {
        name: "tonic",
        versions: "0.13.1..",
        tested: "0.14.11",
        reason: "it takes every system but Windows to have Unix sockets",
        until: "it tests for `unix`",
        changes: &[("src/transport/channel/uds_connector.rs", Replace("target_os = \"windows\"", "not(unix)"))],
    },
    Edit {
        name: "home",
        versions: "0.5..0.6",
        tested: "0.5.12",
        reason: "it does not compile for WASI",
        until: "applications have left sqlx 0.8, which needs it",
        changes: &[("src/lib.rs", Include("home.rs"))],
    },
    Edit {
        name: "whoami",
        versions: "1.5..2",
        tested: "1.6.1",
        reason: "it uses `std::os::wasi`, which is unstable",
        until: "applications have left sqlx 0.8, which needs it",
        changes: &[
            ("src/conversions.rs", Replace("use std::os::wasi::ffi::OsStringExt;", "{}")),
            ("src/conversions.rs", Replace(".into_vec()", ".into_encoded_bytes()")),
        ],
    },
    Edit {
        name: "hostname",
        versions: "0.4..0.5",
        tested: "0.4.2",
        reason: "it does not compile for WASI",
        until: "it does",
        changes: &[
            ("src/lib.rs", Replace("compile_error!(", "const _: &str = (")),
            ("src/lib.rs", Include("hostname.rs")),
        ],
    },
    Edit {
        name: "symlink",
        versions: "0.1..0.2",
        tested: "0.1.0",
        reason: "it has no functions on WASI",
        until: "tracing-appender does without it",
        changes: &[(
            "src/lib.rs",
            Append("pub use std::fs::{remove_file as remove_symlink_file, soft_link as symlink_file};"),
        )],
    },
    Edit {
        name: "libsqlite3-sys",
        versions: "0.26..0.31",
        tested: "0.30.1",
        reason: "it knows only the target's former name",
        until: "applications have moved to 0.31",
        changes: &[("build.rs", Replace("\"wasm32-wasi\"", "\"wasm32-wasip2\""))],
    },
    Edit {
        name: "tempfile",
        versions: "3.24..",
        tested: "3.27.0",
        reason: "`std::env::temp_dir` panics on WASI",
        until: "that returns a folder",
        changes: &[
            ("src/env.rs", Replace("(env::temp_dir)", "(default_temp_dir)")),
            ("src/env.rs", Include("tempfile.rs")),
        ],
    },
    Edit {
        name: "tracing-appender",
        versions: "0.2..",
        tested: "0.2.6",
        reason: "`non_blocking` writes from a thread",
        until: "WASI has threads",
        changes: &[
            ("src/non_blocking.rs", Replace("channel: Sender<Msg>,", "channel: crate::dhow_direct::Direct,")),
            (
                "src/non_blocking.rs",
                Replace("Worker::new(receiver, writer, shutdown_receiver)", "crate::dhow_direct::Direct::new(writer)"),
            ),
            ("src/non_blocking.rs", Replace("channel: sender,", "channel: worker,")),
            ("src/non_blocking.rs", Replace("worker.worker_thread(thread_name)", "()")),
            ("src/non_blocking.rs", Replace("JoinHandle<()>", "()")),
            ("src/lib.rs", Replace("\nmod worker;", "\nmod worker; mod dhow_direct;")),
            ("src/dhow_direct.rs", Add("appender.rs")),
        ],
    },
];
