//! Fills the manual's page of benchmarks with the figures in their logs, and draws its chart.
//!
//! `benches/README.md` describes the placeholders of the template.

use anyhow::{Context as _, ensure};

use super::table::{BENCHMARKS, Record};

pub(super) const TEMPLATE: &str = include_str!("../../../benches/benchmarks.md.in");
pub(super) const PAGE: &str = "docs/reference/benchmarks.md";
pub(super) const CHART: &str = "docs/images/benchmarks.svg";

/// Starts a line of the template that is a bar of the chart, and no part of the page.
const BAR: &str = "%bar ";

/// The chart's geometry, in pixels. A ratio of 1 is at `AXIS_X`, and the scale is logarithmic.
const WIDTH: f64 = 860.0;
const AXIS_X: f64 = 560.0;
const DOUBLING: f64 = 64.0;
const ROW: f64 = 26.0;
const TOP: f64 = 36.0;
/// A longer bar is cut, so that it covers neither its title nor the edge.
const DOUBLINGS: std::ops::RangeInclusive<f64> = -2.5..=3.8;

/// Returns the sentences that name the binary and the machine. `processors` is the text of `/proc/cpuinfo`.
pub(super) fn describe(binary: &[u8], digest: &str, processors: &str) -> String {
    // The name of the dynamic linker follows the ELF headers.
    let is_dynamic = String::from_utf8_lossy(&binary[..binary.len().min(4096)]).contains("ld-linux");
    let build = if is_dynamic { "as `cargo install` builds it" } else { "from the static release" };
    let models: Vec<&str> = processors.lines().filter_map(|line| line.strip_prefix("model name\t: ")).collect();
    format!(
        "The binary is Dhow {} for x86-64, {build}. It has {:.1} MB, and its SHA-256 starts with `{}`. \
         The machine has {} processors ({}).",
        env!("CARGO_PKG_VERSION"),
        binary.len() as f64 / 1e6,
        &digest[..12],
        models.len(),
        models.first().unwrap_or(&"of an unknown model"),
    )
}

/// Returns the page and its chart. Fails unless every figure comes from a complete run.
pub(super) fn render(template: &str, records: &[Record], setup: &str) -> anyhow::Result<(String, String)> {
    let mut parts = template.split("{{");
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (placeholder, rest) = part.split_once("}}").with_context(|| format!("`{{{{{part:.40}` is not closed"))?;
        let value = if placeholder == "setup" { Ok(setup.to_owned()) } else { value(placeholder, records) };
        text += &value.with_context(|| format!("filling in `{{{{{placeholder}}}}}`"))?;
        text += rest;
    }
    let bars = text.lines().filter_map(|line| line.strip_prefix(BAR)).map(bar).collect::<anyhow::Result<Vec<_>>>()?;
    Ok((text.split_inclusive('\n').filter(|line| !line.starts_with(BAR)).collect(), chart(&bars)))
}

fn value(placeholder: &str, records: &[Record]) -> anyhow::Result<String> {
    let (name, figure) = placeholder.split_once(": ").unwrap_or((placeholder, ""));
    let benchmark = BENCHMARKS.iter().find(|it| it.name == name).context("no benchmark has this name")?;
    if figure.is_empty() {
        return Ok(format!("{name} {}", benchmark.arguments).trim_end().to_owned());
    }
    let record = records.iter().find(|record| record.name == name && record.is_final());
    let record = record.with_context(|| format!("`{name}` has no complete run\nhint: run the part `{name}`"))?;
    let (label, position) = figure.rsplit_once(" #").unwrap_or((figure, "1"));
    let mut columns = record.log.lines().filter_map(|line| line.trim_start().split_once("  "));
    let (_, value) = columns.rfind(|(name, _)| *name == label).context("the log has no line with this label")?;
    // `p99` is a word, and `70/s` a number.
    let words = value.split(|letter: char| !letter.is_alphanumeric() && letter != '.');
    let mut numbers = words.filter(|word| word.starts_with(|it: char| it.is_ascii_digit()));
    let number = numbers.nth(position.parse::<std::num::NonZeroUsize>()?.get() - 1);
    let number = number.with_context(|| format!("`{}` has too few numbers", value.trim()))?;
    Ok(with_commas(number.trim_end_matches(|it: char| !it.is_ascii_digit())))
}

fn with_commas(number: &str) -> String {
    let mut text = number.to_owned();
    for at in (1..number.find('.').unwrap_or(number.len())).rev().skip(2).step_by(3) {
        text.insert(at, ',');
    }
    text
}

/// Returns the title, and how many times better Dhow is than its peer.
fn bar(line: &str) -> anyhow::Result<(&str, f64)> {
    let (ratio, title) = line.split_once(' ').with_context(|| format!("the bar `{line}` has no title"))?;
    let factors = ratio.split('/').map(|factor| factor.replace(',', "").parse::<f64>());
    let factors = factors.collect::<Result<Vec<_>, _>>().with_context(|| format!("reading the bar `{line}`"))?;
    let ratio = factors.into_iter().reduce(|dividend, divisor| dividend / divisor).unwrap_or_default();
    ensure!(ratio.is_normal(), "the bar `{line}` has no ratio");
    Ok((title, ratio))
}

fn chart(bars: &[(&str, f64)]) -> String {
    let height = TOP + ROW * bars.len() as f64 + 8.0;
    let mut svg = format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" font-family="sans-serif" font-size="13" fill="#222">
<rect width="{WIDTH}" height="{height}" fill="#fff"/>
<text x="{}" y="22" text-anchor="end" font-weight="bold">Dhow is worse</text>
<text x="{}" y="22" font-weight="bold">Dhow is better</text>
"##,
        AXIS_X - 10.0,
        AXIS_X + 10.0,
    );
    for (row, (title, ratio)) in bars.iter().enumerate() {
        let (top, length) =
            (TOP + ROW * row as f64, ratio.log2().clamp(*DOUBLINGS.start(), *DOUBLINGS.end()) * DOUBLING);
        let (color, anchor, gap, times) =
            if *ratio < 1.0 { ("#d9822b", "end", -5.0, ratio.recip()) } else { ("#2b6cb0", "start", 5.0, *ratio) };
        let (left, width, label, baseline) =
            (AXIS_X + length.min(0.0), length.abs(), AXIS_X + length + gap, top + 14.0);
        svg += &format!(
            r#"<text x="10" y="{baseline}">{title}</text><rect x="{left:.0}" y="{top}" width="{width:.0}" height="18" fill="{color}"/><text x="{label:.0}" y="{baseline}" text-anchor="{anchor}">{times:.1}×</text>
"#
        );
    }
    svg + &format!("<path d=\"M{AXIS_X} 8V{}\" stroke=\"#222\"/>\n</svg>\n", height - 6.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG: &str = "creates by a user    7/s\ncreates      1234567/s   p99 4100.25 ms, 26Mi; ratio 0.50.\n";

    fn filled(template: &str, log: &str) -> anyhow::Result<(String, String)> {
        render(template, &[Record { name: "api".to_owned(), has_succeeded: true, log: log.to_owned() }], "Here.")
    }

    #[test]
    fn placeholders_become_the_numbers_of_the_log() {
        let template = "{{setup}} {{api}}; {{startup}}: {{api: creates}} {{api: creates #2}} {{api: creates #3}}\n\
                        %bar {{api: creates #4}} Worse\n%bar 1/{{api: creates #4}} Better\n{{api: creates by a user}}\n";
        let (page, chart) = filled(template, LOG).unwrap();
        assert_eq!(page, "Here. api --seconds 2; startup: 1,234,567 4,100.25 26\n7\n");
        for bar in [r#"Worse</text><rect x="496" y="36" width="64""#, r#"Better</text><rect x="560" y="62" width="64""#]
        {
            assert!(chart.contains(bar), "{bar} in\n{chart}");
        }
        assert_eq!(chart.matches(">2.0×<").count(), 2);
    }

    #[test]
    fn a_figure_that_was_not_measured_fails_the_page() {
        let skipped = format!("SKIPPED: the peer\n{LOG}");
        for (template, log, expected) in [
            ("{{api: creates}}", skipped.as_str(), "`api` has no complete run"),
            ("{{store: puts}}", LOG, "`store` has no complete run"),
            ("{{api: creates by}}", LOG, "no line with this label"),
            ("{{api: creates #5}}", LOG, "too few numbers"),
            ("{{apis}}", LOG, "no benchmark has this name"),
            ("{{api", LOG, "is not closed"),
            ("%bar 1/0 Title", LOG, "has no ratio"),
        ] {
            let error = format!("{:#}", filled(template, log).unwrap_err());
            assert!(error.contains(expected), "{template}: {error}");
        }
    }

    #[test]
    fn the_committed_page_has_the_words_of_its_template() {
        let page = std::fs::read_to_string(crate::cargo::root().unwrap().join(PAGE)).unwrap();
        let words: String = TEMPLATE.split_inclusive('\n').filter(|line| !line.starts_with(BAR)).collect();
        let mut rest = page.as_str();
        for text in words.split("{{").map(|part| part.split_once("}}").map_or(part, |(_, text)| text)) {
            rest = rest.split_once(text).unwrap_or_else(|| panic!("{PAGE} lacks `{text}`; see benches/README.md")).1;
        }
        assert_eq!(rest, "");
        for name in BENCHMARKS.map(|it| it.name) {
            assert!(TEMPLATE.contains(&format!("{{{{{name}: ")), "the page has no figure of `{name}`");
        }
    }
}
