//! The printed result of one run, or of several side by side.

use std::iter::once;

use super::file::RunResult;
use super::headline::headlines;
use super::tables::{self, Table};

/// The options of a single run are wrapped at this many characters.
const OPTIONS_WIDTH: usize = 80;
/// A longer cell does not widen its column, and a longer label gets a line of its own.
const COLUMN_WIDTH_MAX: usize = 100;

pub fn text_report(runs: &[RunResult]) -> String {
    let mut summary = tables::summary(runs);
    let mut options = tables::options(runs);
    if let [run] = runs {
        if let Some(label) = &run.label {
            summary
                .rows
                .insert(0, ("label".to_owned(), vec![label.clone()]));
        }
        for (number, line) in wrap(std::mem::take(&mut options.rows))
            .into_iter()
            .enumerate()
        {
            summary.rows.push((
                if number == 0 { "options" } else { "" }.to_owned(),
                vec![line],
            ));
        }
    }
    let all = [
        summary,
        options,
        tables::figures(runs),
        tables::percentiles(runs),
        tables::failures(runs),
    ];
    let mut sections: Vec<String> = all
        .iter()
        .filter(|table| !table.rows.is_empty())
        .map(align)
        .collect();
    sections.insert(
        0,
        headlines(runs).map(|line| printable_line(&line)).collect(),
    );
    let notes = tables::remarks(runs, RunResult::all_notes)
        .into_iter()
        .map(|note| format!("note: {note}"));
    let faults = tables::remarks(runs, |run| run.faults.iter())
        .into_iter()
        .map(|fault| format!("FAILED: {fault}"));
    sections.push(
        notes
            .chain(faults)
            .map(|line| printable_line(&line))
            .collect(),
    );
    sections.retain(|section| !section.is_empty());
    sections.join("\n")
}

/// Lists the options of one run in a few lines.
fn wrap(options: Vec<(String, Vec<String>)>) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for (label, cells) in options {
        let option = if cells == ["yes"] {
            label
        } else {
            format!("{label} {}", cells.concat())
        };
        match lines.last_mut() {
            Some(line) if line.len() + option.len() < OPTIONS_WIDTH => {
                *line += &format!(", {option}")
            }
            Some(line) => {
                line.push(',');
                lines.push(option);
            }
            None => lines.push(option),
        }
    }
    lines
}

fn align(table: &Table) -> String {
    let body = table
        .rows
        .iter()
        .map(|(label, cells)| (format!("  {label}"), cells));
    let rows: Vec<_> = once((table.title.to_owned(), &table.columns))
        .chain(body)
        .collect();
    let label_width = width(rows.iter().map(|(label, _)| label));
    let widths: Vec<usize> = (0..table.columns.len())
        .map(|column| width(rows.iter().map(|(_, cells)| &cells[column])))
        .collect();
    let mut text = String::new();
    for (mut label, cells) in rows {
        if label.chars().count() > label_width {
            text += &printable_line(&std::mem::take(&mut label));
        }
        let mut line = format!("{label:label_width$}");
        for (cell, &width) in cells.iter().zip(&widths) {
            line += &if table.is_numeric {
                format!("   {cell:>width$}")
            } else {
                format!("   {cell:width$}")
            };
        }
        text += &printable_line(&line);
    }
    text
}

fn width<'a>(cells: impl Iterator<Item = &'a String>) -> usize {
    cells
        .map(|cell| cell.chars().count())
        .max()
        .unwrap_or(0)
        .min(COLUMN_WIDTH_MAX)
}

/// A server's Reason String or a file could otherwise control the terminal.
fn printable_line(line: &str) -> String {
    line.trim_end().replace(char::is_control, " ") + "\n"
}
