//! Describes the image that a project's Dockerfile would build. None of its steps is run.
//!
//! Paths in the image are absolute, and the root is the empty string.

mod find;
mod layout;
mod stages;
mod start;

use super::shell::{self, COMPUTED, Part};
use dhow_languages::templates::existing::Port;
use std::collections::BTreeMap;

pub(super) use find::find;
pub(super) use layout::{Copy, Layout, Listing, Origin, base_name, resolve};
pub(super) use start::{Start, commands};

/// The characters of a line that a message shows.
const SHOWN_CHARS_MAX: usize = 90;

/// The final stage of a Dockerfile.
#[derive(Default)]
pub(super) struct Image {
    /// The Dockerfile's path in the project.
    pub(super) path: String,
    text: String,
    /// The name of the final stage, which may be empty.
    pub(super) stage: String,
    /// The words of `ENTRYPOINT` and `CMD`.
    pub(super) command: Vec<String>,
    /// It has only an `ENTRYPOINT`, so a container's `args` go to the program.
    pub(super) takes_arguments: bool,
    /// The working directory, and the line that sets it.
    pub(super) directory: (String, usize),
    pub(super) variables: Variables,
    pub(super) ports: Vec<(Port, usize)>,
    pub(super) volumes: Vec<(String, usize)>,
    /// The folders that its steps or its entry point create, with their places.
    pub(super) created: Vec<(String, String)>,
    pub(super) layout: Layout,
    /// The project's paths that it or its build stages read. The empty path is the whole project.
    pub(super) sources: Vec<String>,
    /// The commands of `RUN` in all of these stages.
    pub(super) runs: Vec<Run>,
    /// The program, behind any shell scripts and launchers.
    pub(super) start: Option<Start>,
    /// The other programs that those scripts run.
    pub(super) other_steps: Vec<Start>,
    pub(super) omissions: Vec<Omission>,
    /// The choices between stages or commands that only the user can make.
    pub(super) questions: Vec<String>,
}

/// Values by name, each with the line that sets it.
pub(super) type Variables = BTreeMap<String, (String, usize)>;

/// A simple command of a `RUN` line.
#[derive(Clone)]
pub(super) struct Run {
    pub(super) words: Vec<String>,
    /// The variables and build arguments that it gets.
    pub(super) variables: BTreeMap<String, String>,
    /// The project's folder in which it runs, if that is known.
    pub(super) folder: Option<String>,
}

/// A line that was not translated.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Omission {
    /// The consequence or the remedy. Many lines share one.
    pub(super) reason: String,
    pub(super) file: String,
    pub(super) line: usize,
    /// The start of the line.
    pub(super) text: String,
}

impl Image {
    pub(super) fn place(&self, line: usize) -> String {
        format!("{}:{line}", self.path)
    }

    pub(super) fn omission(&self, line: usize, reason: impl Into<String>) -> Omission {
        let mut text = String::new();
        for part in self.text.lines().skip(line.saturating_sub(1)).take(SHOWN_CHARS_MAX) {
            let start = part.trim_end().strip_suffix('\\');
            text.extend([start.unwrap_or(part), " "]);
            if start.is_none() {
                break;
            }
        }
        Omission::new(&self.path, line, &text, reason)
    }

    /// The value of a variable when the program starts.
    pub(super) fn variable(&self, name: &str) -> Option<String> {
        let stated = |name: &str| self.variables.get(name).map(|(value, _)| value.clone());
        let exported = self.start.as_ref().and_then(|start| start.variables.get(name));
        let is_open =
            |part: &Part<'_>| matches!(part, Part::Variable { name, default: None } if stated(name).is_none());
        let value = |word: &String| {
            if shell::parts(word).iter().any(is_open) { COMPUTED.to_string() } else { shell::resolve(word, &stated) }
        };
        exported.map(value).or_else(|| stated(name))
    }

    /// The directory in which the program starts.
    pub(super) fn working_directory(&self) -> &str {
        self.start.as_ref().map_or(&self.directory.0, |start| &start.directory)
    }
}

impl Omission {
    pub(super) fn new(file: &str, line: usize, text: &str, reason: impl Into<String>) -> Self {
        let mut text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        if let Some((end, _)) = text.char_indices().nth(SHOWN_CHARS_MAX) {
            text.replace_range(end.., "…");
        }
        Self { reason: reason.into(), file: file.to_owned(), line, text }
    }
}
