//! Runs each argument as an operation on files, and prints a line for it. `../../README.md` lists the operations.

use std::fs::{self, File, Metadata};
use std::io::{self, Write as _};
use std::time::Duration;

unsafe extern "C" {
    /// SQLite calls this for `localtime`. The result starts with the second, the minute and the hour.
    safe fn localtime(seconds: &i64) -> Option<&'static [i32; 3]>;
}

fn main() {
    std::panic::set_hook(Box::new(|_| {
        println!("panic");
        std::process::exit(0);
    }));
    for operation in std::env::args().skip(1) {
        let words: Vec<_> = operation.split(' ').collect();
        match run(&words) {
            Ok(answer) => println!("{answer}"),
            Err(error) => {
                println!("{}", error.raw_os_error().map_or(error.to_string(), |code| format!("errno {code}")))
            }
        }
    }
}

fn run(words: &[&str]) -> io::Result<String> {
    match *words {
        ["read", path] => return fs::read_to_string(path),
        ["list", path] => return list(path),
        ["stat", path] => return fs::metadata(path).map(describe),
        ["lstat", path] => return fs::symlink_metadata(path).map(describe),
        ["readlink", path] => return Ok(fs::read_link(path)?.display().to_string()),
        ["write", path, text] => fs::write(path, text)?,
        ["append", path, text] => File::options().append(true).open(path)?.write_all(text.as_bytes())?,
        ["create", path] => drop(File::create_new(path)?),
        ["empty", path] => File::options().write(true).open(path)?.set_len(0)?,
        ["mkdir", path] => fs::create_dir(path)?,
        ["rmdir", path] => fs::remove_dir(path)?,
        ["unlink", path] => fs::remove_file(path)?,
        ["rename", from, to] => fs::rename(from, to)?,
        ["link", from, to] => fs::hard_link(from, to)?,
        #[allow(deprecated, reason = "its replacement for WASI is unstable")]
        ["symlink", target, path] => fs::soft_link(target, path)?,
        ["await", path] => {
            while fs::metadata(path).is_err() {
                std::thread::sleep(Duration::from_millis(20));
            }
        }
        ["chmod", path, "444"] => {
            let mut permissions = fs::metadata(path)?.permissions();
            permissions.set_readonly(true);
            fs::set_permissions(path, permissions)?;
        }
        _ => return ask(words),
    }
    Ok("ok".to_owned())
}

/// Answers the operations of the table of process facts that the standard library has for WASI.
fn ask(words: &[&str]) -> io::Result<String> {
    Ok(match *words {
        ["home"] => std::env::home_dir().map_or("none".to_owned(), |path| path.display().to_string()),
        ["variable", name] => std::env::var(name).unwrap_or("none".to_owned()),
        ["processors"] => std::thread::available_parallelism()?.to_string(),
        ["pid"] => std::process::id().to_string(),
        ["tempdir"] => std::env::temp_dir().display().to_string(),
        ["cwd"] => std::env::current_dir()?.display().to_string(),
        ["localtime", seconds] => {
            let seconds = seconds.parse().map_err(io::Error::other)?;
            let [_, minute, hour] = localtime(&seconds).ok_or_else(io::Error::last_os_error)?;
            format!("{hour:02}:{minute:02}")
        }
        _ => return Err(io::Error::other("unknown operation")),
    })
}

fn list(path: &str) -> io::Result<String> {
    let mut names = String::from("names");
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        let suffix = if entry.file_type()?.is_dir() { "/" } else { "" };
        names += &format!(" {}{suffix}", entry.file_name().display());
    }
    Ok(names)
}

fn describe(metadata: Metadata) -> String {
    if metadata.is_dir() {
        "directory".to_owned()
    } else if metadata.is_symlink() {
        "link".to_owned()
    } else {
        format!("file {}", metadata.len())
    }
}
