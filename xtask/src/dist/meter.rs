//! Adds up the processor time of several runs, also of those that are killed.

use std::fs;
use std::path::Path;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use anyhow::Context as _;

/// The most that an interruption hides.
const SAVE_EVERY: Duration = Duration::from_secs(5);
/// The unit of times in `/proc`.
const TICKS_PER_SECOND: u64 = 100;

/// Runs `work`, and keeps adding the processor seconds of this process and its descendants to the number in `file`.
/// Returns the result and the sum.
pub(super) fn measure<T>(file: &Path, work: impl FnOnce() -> T) -> anyhow::Result<(T, u64)> {
    let earlier = if file.exists() { String::from_utf8(super::read(file)?)?.trim().parse() } else { Ok(0_u64) };
    let earlier = earlier.with_context(|| format!("`{}` does not hold a number", file.display()))?;
    let save = || {
        let (sum, draft) =
            (earlier + ticks(&processes(), std::process::id().into()) / TICKS_PER_SECOND, file.with_extension("new"));
        fs::write(&draft, format!("{sum}\n")).and_then(|()| fs::rename(&draft, file)).map(|()| sum)
    };
    let result = std::thread::scope(|scope| {
        let (_running, ended) = channel::<()>();
        // The last `save` reports an error.
        scope
            .spawn(move || while save().is_ok() && ended.recv_timeout(SAVE_EVERY) == Err(RecvTimeoutError::Timeout) {});
        work()
    });
    Ok((result, save().with_context(|| format!("writing `{}`", file.display()))?))
}

struct Process {
    id: u64,
    parent: u64,
    /// Includes the children that it has waited for.
    ticks: u64,
}

fn processes() -> Vec<Process> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let numbered = entries.filter(|entry| entry.file_name().as_encoded_bytes().iter().all(u8::is_ascii_digit));
    numbered.filter_map(|entry| parse(&fs::read_to_string(entry.path().join("stat")).ok()?)).collect()
}

fn parse(stat: &str) -> Option<Process> {
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let ticks = fields.get(11..15)?.iter().map(|field| field.parse::<u64>().ok()).sum::<Option<u64>>()?;
    Some(Process { id: stat.split(' ').next()?.parse().ok()?, parent: fields[1].parse().ok()?, ticks })
}

fn ticks(all: &[Process], id: u64) -> u64 {
    let own = all.iter().filter(|process| process.id == id).map(|process| process.ticks);
    own.chain(all.iter().filter(|process| process.parent == id).map(|child| ticks(all, child.id))).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn running_descendants_and_earlier_runs_count() {
        let stat = |(id, parent)| format!("{id} (a) b) S {parent} 0 0 0 -1 0 9 9 9 9 {id}000 {id}00 {id}0 {id} 20 0");
        let all = [(1, 0), (2, 1), (3, 2), (4, 3), (5, 1)].map(|ids| parse(&stat(ids)).unwrap());
        assert_eq!(ticks(&all, 2), 2222 + 3333 + 4444);
        assert!(processes().iter().any(|process| process.id == u64::from(std::process::id())));

        let file = tempfile::NamedTempFile::new().unwrap();
        assert!(measure(file.path(), || ()).is_err());
        fs::write(&file, "7200\n").unwrap();
        let ((), sum) = measure(file.path(), || ()).unwrap();
        assert!(sum >= 7200 && fs::read_to_string(&file).unwrap() == format!("{sum}\n"), "{sum}");
    }
}
