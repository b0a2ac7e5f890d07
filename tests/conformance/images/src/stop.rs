//! The node's request to stop, which takes the place of `SIGTERM`.
//!
//! The node does not terminate a program that imports this interface before its grace period is over, so every command
//! that waits has to watch for the request. The shell does not, like a shell that is the first process of a container.

use std::time::{Duration, Instant};

wit_bindgen::generate!({
    path: "../../../wit",
    inline: "package e2e:stop; world stops { import dhow:pod/lifecycle@0.1.0; }",
    generate_all,
});

pub use dhow::pod::lifecycle::stopping as is_requested;

/// Longest wait between two checks for the request. The C library cannot poll it together with sockets.
pub const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Exits like a process that `SIGTERM` ended.
pub fn exit() -> ! {
    toolbox::platform::exit(143)
}

/// Waits for the request, and exits.
pub fn wait() -> ! {
    dhow::pod::lifecycle::subscribe().block();
    exit()
}

/// Sleeps, and exits if the request comes.
pub fn sleep(time: Duration) {
    let end = Instant::now() + time;
    while let Some(left) = end.checked_duration_since(Instant::now()) {
        std::thread::sleep(left.min(CHECK_EVERY));
        if is_requested() {
            exit();
        }
    }
}
