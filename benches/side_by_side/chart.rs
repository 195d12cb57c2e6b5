//! Draws the CPU time per connect and message of the clusters as an SVG file: one bar chart per
//! figure, each with its own linear scale from zero. The README has the other figures as a table.

use std::fmt::Write as _;

use troupemq_load::show;

use super::broker::program::BrokerProgram;
use super::figure::CPU_MESSAGE;
use super::goals::AGAINST_CLUSTERS;
use super::results::{Results, Row};

const COLUMNS: usize = 3;
const MARGIN: usize = 16;
const TITLE_HEIGHT: usize = 64;
const PANEL_WIDTH: usize = 296;
const PANEL_HEAD: usize = 28;
const PANEL_GAP: usize = 30;
const LINE_HEIGHT: usize = 21;
const NAME_WIDTH: f64 = 76.0;
const BAR_WIDTH_MAX: f64 = 148.0;
/// The chart has its own background, because a page's theme may differ from the browser's.
const STYLE: &str = "text{fill:#1c2430}.page{fill:#fff}.note{fill:#59636e}.ours{fill:#0969da}.peer{fill:#8c959f}\
    @media(prefers-color-scheme:dark){text{fill:#e6edf3}.page{fill:#0d1117}.note{fill:#9198a1}.ours{fill:#4493f8}.peer{fill:#6e7681}}";

/// `None` if nothing was measured.
pub(crate) fn clusters(results: &Results<'_>, programs: &[BrokerProgram]) -> Option<String> {
    let drawn = AGAINST_CLUSTERS
        .iter()
        .filter(|goal| goal.figure.unit == CPU_MESSAGE.unit);
    let rows: Vec<&Row<'_>> = drawn
        .filter_map(|goal| results.row(goal.scene, goal.figure))
        .collect();
    if rows.is_empty() {
        return None;
    }
    let panel_height = PANEL_HEAD + programs.len() * LINE_HEIGHT + PANEL_GAP;
    let width = MARGIN + COLUMNS * PANEL_WIDTH;
    let height = TITLE_HEIGHT + rows.len().div_ceil(COLUMNS) * panel_height - MARGIN;
    let labels: Vec<&str> = programs
        .iter()
        .map(|program| program.label.as_str())
        .collect();
    let title = format!("Three nodes each: {}", labels.join(", "))
        .replace('&', "&amp;")
        .replace('<', "&lt;");
    let mut svg = format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" role="img" font-family="sans-serif" font-size="12">
<title>{title}</title>
<style>{STYLE}</style>
<rect class="page" width="100%" height="100%"/>
<text x="{MARGIN}" y="28" font-size="14" font-weight="bold">{title}</text>
"#
    );
    for (index, row) in rows.into_iter().enumerate() {
        let x = MARGIN + index % COLUMNS * PANEL_WIDTH;
        let y = TITLE_HEIGHT + index / COLUMNS * panel_height;
        _ = writeln!(
            svg,
            "<g transform=\"translate({x} {y})\">\n{}</g>",
            panel(row, programs)
        );
    }
    Some(svg + "</svg>\n")
}

fn panel(row: &Row<'_>, programs: &[BrokerProgram]) -> String {
    let mut svg = format!("<text font-weight=\"bold\">{}</text>\n", row.scene.title);
    _ = writeln!(
        svg,
        r#"<text class="note" y="17" font-size="11">{}, {}</text>"#,
        row.figure.name, row.figure.unit
    );
    let highest = programs
        .iter()
        .filter_map(|program| row.of(program))
        .fold(f64::MIN_POSITIVE, f64::max);
    for (index, program) in programs.iter().enumerate() {
        let y = PANEL_HEAD + index * LINE_HEIGHT;
        let value = row.of(program);
        let width = value.map_or(0.0, |value| (value / highest * BAR_WIDTH_MAX).max(1.0));
        let class = if program.is_under_test() {
            "ours"
        } else {
            "peer"
        };
        let name = if program.is_base {
            "Base"
        } else {
            program.kind.name()
        };
        let text = value.map_or("failed".to_owned(), show);
        _ = write!(svg, r#"<text y="{y}" dy="12">{name}</text>"#);
        _ = write!(
            svg,
            r#"<rect class="{class}" x="{NAME_WIDTH}" y="{y}" width="{width:.1}" height="15"/>"#
        );
        _ = writeln!(
            svg,
            r#"<text x="{:.1}" dx="5" y="{y}" dy="12">{text}</text>"#,
            NAME_WIDTH + width
        );
    }
    svg
}
