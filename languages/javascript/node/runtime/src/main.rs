//! The program `node`: the engine and the native modules. It runs `lib/main.ts`.

mod brotli;
mod bytes;
mod crypto;
mod dates;
mod engine;
mod event_loop;
mod files;
mod library;
mod llhttp;
mod owned;
mod password;
mod realm;
mod sqlite;
mod tcp;
mod tls;
mod zlib;
mod zones;

fn main() {
    // An older node lets no path leave a mount, and `/tmp` is always one.
    if std::fs::metadata("/tmp/..").is_err_and(|err| err.raw_os_error() == Some(libc::EPERM)) {
        eprintln!("node: this image needs a node of Dhow 0.7 or later");
        std::process::exit(1);
    }
    library::install();
    dates::install();
    if let Some(folder) = wasip2::cli::environment::initial_cwd().or_else(|| std::env::var("PWD").ok())
        && let Err(err) = std::env::set_current_dir(&folder)
    {
        eprintln!("node: cannot enter the working directory {folder}: {err}");
        std::process::exit(1);
    }
    event_loop::run();
}
