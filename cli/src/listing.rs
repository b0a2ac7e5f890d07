//! The `-o` flag of commands that list or report something other than API objects.

use crate::{escape, output};
use dhow_cli_core::yaml;
use serde_json::Value as Tree;

#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub(crate) struct Format {
    /// Print a document for programs instead of text
    #[arg(short, long, value_name = "FORMAT")]
    output: Option<Encoding>,
    #[arg(long, hide = true, conflicts_with = "output")]
    json: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Encoding {
    Json,
    Yaml,
}

impl Format {
    /// Prints the document if the user asked for one. Otherwise returns false, and the caller prints text.
    #[must_use]
    pub(crate) fn print(self, document: &Tree) -> bool {
        match self.output.or(self.json.then_some(Encoding::Json)) {
            Some(Encoding::Json) => {
                output::document(&format!("{document:#}").lines().map(escape::json).collect::<Vec<_>>().join("\n"));
            }
            Some(Encoding::Yaml) => output::write_all(yaml::write(document).as_bytes()),
            None => return false,
        }
        true
    }
}
