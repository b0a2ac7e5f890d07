//! The shell blocks of the operating guides, and which of them a test has used.

use std::cell::Cell;
use std::fs;

use crate::machine::CHECKOUT;

struct Block {
    heading: String,
    text: String,
    is_used: Cell<bool>,
}

pub struct Manual(Vec<Block>);

impl Manual {
    /// The guides name the service `dhow-up`, and say that `dhow-server` can take its place.
    pub fn of(pages: &[&str], service: &str) -> Self {
        let mut blocks = Vec::new();
        for &page in pages {
            let text = fs::read_to_string(format!("{CHECKOUT}/docs/{page}.md")).unwrap().replace("dhow-up", service);
            let (mut lines, mut heading) = (text.lines(), "");
            while let Some(line) = lines.next() {
                if line.starts_with('#') {
                    heading = line.trim_start_matches(['#', ' ']);
                } else if let Some(indent) = line.strip_suffix("```sh") {
                    let body = lines.by_ref().take_while(|line| line.trim() != "```");
                    let text = body.flat_map(|line| [line.trim_start_matches(indent), "\n"]).collect();
                    blocks.push(Block { heading: heading.to_owned(), text, is_used: Cell::new(false) });
                }
            }
        }
        Self(blocks)
    }

    /// Returns a block of the section with this heading.
    #[track_caller]
    pub fn block(&self, heading: &str, index: usize) -> &str {
        let block = self.0.iter().filter(|block| block.heading == heading).nth(index).expect(heading);
        block.is_used.set(true);
        &block.text
    }

    /// Returns the first word of each block that has not been used.
    pub fn unused(&self) -> Vec<&str> {
        self.0.iter().filter(|block| !block.is_used.get()).filter_map(|block| block.text.split(' ').next()).collect()
    }
}
