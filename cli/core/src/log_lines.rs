//! Formats the lines of a log search.

use dhow_logs::{Line, visible};

/// The optional parts of a line's prefix.
#[derive(Clone, Copy, Debug)]
pub struct Format {
    /// Adds the namespace to the prefix.
    pub namespaces: bool,
    /// Adds the time after the prefix.
    pub timestamps: bool,
}

impl Format {
    /// Formats a line. The caller must escape the control characters that remain.
    pub fn line(self, line: &Line) -> String {
        let Line { namespace, pod, container, time, text, deleted, .. } = line;
        let namespace = if self.namespaces { format!("{namespace}/") } else { String::new() };
        let state = if *deleted { " (deleted)" } else { "" };
        let time = if self.timestamps { format!("{time} ") } else { String::new() };
        format!("[{namespace}pod/{pod}/{container}{state}] {time}{}", visible(text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_a_prefix_and_no_colors() {
        let [namespace, pod, container, time] = ["shop", "web", "c", "T"].map(str::to_owned);
        let text = "\u{1b}[1;31mred\u{1b}[0m \u{1b}[2J\r".to_owned();
        let line = Line { namespace, pod, container, time, text, deleted: true, ..Line::default() };
        let full = Format { namespaces: true, timestamps: true };
        assert_eq!(full.line(&line), "[shop/pod/web/c (deleted)] T red \u{1b}[2J");
    }
}
