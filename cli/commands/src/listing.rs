//! The `-o` flag of commands that list or report something other than API objects.

use crate::{escape, output};
use dhow_cli_core::yaml;
use serde_json::{Value as Tree, json};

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
        match self.encoding() {
            Some(Encoding::Json) => {
                output::document(&format!("{document:#}").lines().map(escape::json).collect::<Vec<_>>().join("\n"));
            }
            Some(Encoding::Yaml) => output::write_all(yaml::write(document).as_bytes()),
            None => return false,
        }
        true
    }

    /// The same for a list. Every list is `{"items": […]}`.
    #[must_use]
    pub(crate) fn print_items(self, items: &[Tree]) -> bool {
        self.is_set() && self.print(&json!({"items": items}))
    }

    /// The same for a table of plain values, whose first row gives the keys. A placeholder such as `<none>` is null.
    #[must_use]
    pub(crate) fn print_rows(self, rows: &[Vec<String>]) -> bool {
        let value = |cell: &String| if cell.starts_with('<') && cell.ends_with('>') { Tree::Null } else { json!(cell) };
        let item =
            |row: &Vec<String>| rows[0].iter().map(|key| key.to_lowercase()).zip(row.iter().map(value)).collect();
        self.print_items(&rows.iter().skip(1).map(item).collect::<Vec<Tree>>())
    }

    /// The same for one of a series of documents: a line of JSON, or YAML after `---`.
    #[must_use]
    pub(crate) fn print_record(self, record: &Tree) -> bool {
        match self.encoding() {
            Some(Encoding::Json) => output::document(&escape::json(&record.to_string())),
            Some(Encoding::Yaml) => output::write_all(format!("---\n{}", yaml::write(record)).as_bytes()),
            None => return false,
        }
        true
    }

    pub(crate) fn is_set(self) -> bool {
        self.encoding().is_some()
    }

    fn encoding(self) -> Option<Encoding> {
        self.output.or(self.json.then_some(Encoding::Json))
    }
}
