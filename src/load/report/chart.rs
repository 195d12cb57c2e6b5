//! Line charts of time series as SVG, for the HTML page and for `make bench`. They need no style
//! sheet.

use std::fmt::Write;

use maud::{Html, html};

use super::Slice;
use super::file::Action;
use crate::measure::units::show;

const WIDTH: f64 = 480.0;
/// The edges of the plot area.
const LEFT: f64 = 66.0;
const RIGHT: f64 = 456.0;
const TOP: f64 = 36.0;
const BOTTOM: f64 = 206.0;
/// The baseline of the first row of the legend.
const LEGEND_TOP: f64 = 246.0;
const LEGEND_ROW: f64 = 18.0;
const COLORS: [&str; 8] = [
    "#0969da", "#d55e00", "#009e73", "#8250df", "#b08800", "#cc79a7", "#56b4e9", "#424a53",
];
/// Each run needs a colour of its own.
pub const RUNS_MAX: usize = COLORS.len();

/// One run in a chart.
pub(super) struct Line<'a> {
    pub(super) name: &'a str,
    pub(super) slices: &'a [Slice],
    /// The time of the run that is drawn at zero.
    pub(super) origin_ms: f64,
    pub(super) gap: Option<Gap>,
}

/// A period without service, which is shaded.
#[derive(Clone, Copy)]
pub(super) struct Gap {
    /// The time between two messages of a pair, which is the gap without any failure.
    pub(super) normal_ms: Option<f64>,
    pub(super) start_ms: f64,
    pub(super) length_ms: f64,
}

/// What a chart shows.
pub(super) struct Quantity {
    title: &'static str,
    /// `None` interrupts the line.
    value: fn(&Slice) -> Option<f64>,
}

/// How a chart draws its lines.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Style {
    Lines,
    /// Each line includes the values of those before it, and the space below it is filled.
    Stacked,
}

const AREA_OPACITY: f64 = 0.7;

pub(super) const CONNECTED: Quantity = Quantity {
    title: "Connected clients",
    value: |slice| Some(slice.connected as f64),
};
const BY_SERVER: Quantity = Quantity {
    title: "Clients of each server, stacked",
    ..CONNECTED
};
pub(super) const CONNECTS: Quantity = Quantity {
    title: "Connects per second",
    value: |slice| Some(slice.connects),
};
pub(super) const SENT: Quantity = Quantity {
    title: "Messages sent per second",
    value: |slice| Some(slice.sent),
};
pub(super) const RECEIVED: Quantity = Quantity {
    title: "Messages received per second",
    value: |slice| Some(slice.received),
};
pub(super) const P50: Quantity = Quantity {
    title: "Latency, p50 (ms)",
    value: |slice| (slice.max_ms > 0.0).then_some(slice.p50_ms),
};
pub(super) const P99: Quantity = Quantity {
    title: "Latency, p99 (ms)",
    value: |slice| (slice.max_ms > 0.0).then_some(slice.p99_ms),
};

/// An SVG file with the rate and the p99 latency of named connect storms, up to their last
/// connects.
pub fn storm_svg(title: &str, storms: &[(String, Vec<Slice>)]) -> String {
    const TITLE_HEIGHT: f64 = 36.0;
    let mut lines = Vec::new();
    for (name, slices) in storms {
        let end = slices
            .iter()
            .rposition(|slice| slice.connects > 0.0)
            .map_or(0, |last| last + 1);
        lines.push(Line::storm(name, &slices[..end]));
    }
    let height = height(&lines);
    let view = format!("0 0 {} {}", 2.0 * WIDTH, TITLE_HEIGHT + height);
    let file = html! { svg xmlns="http://www.w3.org/2000/svg" viewBox=(view) font-family="sans-serif" {
        rect width="100%" height="100%" fill="white" {}
        text x="8" y="22" font-size="17" font-weight="bold" { (title) }
        @for (x, quantity) in [(0.0, CONNECTS), (WIDTH, P99)] {
            svg x=(x) y=(TITLE_HEIGHT) width=(WIDTH) height=(height) { (chart(&quantity, &lines, &[]).unwrap_or_default()) }
        }
    } };
    file.into_string() + "\n"
}

impl<'a> Line<'a> {
    /// Leaves out the preparation, so that all storms begin at zero.
    pub(super) fn storm(name: &'a str, slices: &'a [Slice]) -> Self {
        let first = slices
            .iter()
            .position(|slice| slice.measured || slice.connects > 0.0)
            .unwrap_or(0);
        let (before, slices) = slices.split_at(first);
        Self {
            name,
            slices,
            origin_ms: before.last().map_or(0.0, |slice| slice.at_ms),
            gap: None,
        }
    }

    fn seconds(&self, at_ms: f64) -> f64 {
        (at_ms - self.origin_ms) / 1000.0
    }
}

/// Returns `None` if no run has a value above zero.
pub(super) fn chart(quantity: &Quantity, lines: &[Line<'_>], actions: &[Action]) -> Option<Html> {
    draw(quantity, lines, actions, Style::Lines)
}

/// Stacks the connected clients of several servers, whose lines would otherwise hide each other.
pub(super) fn servers_chart(servers: &[Line<'_>], actions: &[Action]) -> Option<Html> {
    let mut sums: Vec<Vec<Slice>> = Vec::new();
    for server in servers {
        let mut slices = server.slices.to_vec();
        for (slice, below) in slices.iter_mut().zip(sums.last().into_iter().flatten()) {
            slice.connected = slice.connected.saturating_add(below.connected);
        }
        sums.push(slices);
    }
    let lines: Vec<Line<'_>> = servers
        .iter()
        .zip(&sums)
        .map(|(server, slices)| Line { slices, ..*server })
        .collect();
    draw(&BY_SERVER, &lines, actions, Style::Stacked)
}

fn draw(quantity: &Quantity, lines: &[Line<'_>], actions: &[Action], style: Style) -> Option<Html> {
    let highest = lines
        .iter()
        .flat_map(|line| line.slices)
        .filter_map(quantity.value)
        .reduce(f64::max)?;
    if highest <= 0.0 {
        return None;
    }
    let longest_s = lines
        .iter()
        .filter_map(|line| Some(line.seconds(line.slices.last()?.at_ms)))
        .fold(0.01, f64::max);
    let x = Axis {
        max: longest_s,
        step: tick_step(longest_s),
        from: LEFT,
        to: RIGHT,
    };
    let step = tick_step(highest);
    let y = Axis {
        max: (highest / step).ceil() * step,
        step,
        from: BOTTOM,
        to: TOP,
    };
    let view = format!("0 0 {WIDTH} {}", height(lines));
    Some(
        html! { svg viewBox=(view) role="img" aria-label=(quantity.title) font-size="13" fill="#1c2430" {
            text x="8" y="18" font-size="14" font-weight="bold" { (quantity.title) }
            @for value in y.ticks() {
                line x1=(LEFT) x2=(RIGHT) y1=(y.at(value)) y2=(y.at(value)) stroke="#d5dae1" {}
                text x=(LEFT - 6.0) y=(y.at(value)) dy="4" text-anchor="end" { (tick_text(value)) }
            }
            @for value in x.ticks() {
                line x1=(x.at(value)) x2=(x.at(value)) y1=(BOTTOM) y2=(BOTTOM + 4.0) stroke="#8a94a3" {}
                text x=(x.at(value)) y=(BOTTOM + 18.0) text-anchor="middle" { (tick_text(value)) " s" }
            }
            @if style == Style::Stacked {
                // The highest area comes first, and each lower one covers a part of it.
                g opacity=(AREA_OPACITY) { @for (row, line) in lines.iter().enumerate().rev() {
                    path d={ (path(quantity, line, &x, &y)) "V" (BOTTOM) "H" (LEFT) "z" } fill=(COLORS[row % COLORS.len()]) {}
                } }
            }
            @for action in actions {
                @let at = x.at(action.at_ms / 1000.0);
                line.action x1=(at) x2=(at) y1=(TOP) y2=(BOTTOM) stroke="#1c2430" stroke-dasharray="3" {}
                text x=(at) y=(TOP - 4.0) font-size="11" text-anchor="middle" { (action.what) }
            }
            @for (row, (line, color)) in lines.iter().zip(COLORS.iter().cycle()).enumerate() {
                @if let Some(gap) = line.gap {
                    @let start = x.at(line.seconds(gap.start_ms));
                    @let end = x.at(line.seconds(gap.start_ms + gap.length_ms));
                    rect.gap x=(start) y=(TOP) width=((end - start).max(2.0)) height=(BOTTOM - TOP) fill=(color) opacity="0.2" {}
                }
                @if style == Style::Lines {
                    path d=(path(quantity, line, &x, &y)) fill="none" stroke=(color) stroke-width="1.75" stroke-linejoin="round" {}
                }
                @if has_legend(lines) { (legend(line, color, row, lines.len() > 1)) }
            }
        } },
    )
}

fn has_legend(lines: &[Line<'_>]) -> bool {
    lines.len() > 1 || lines.iter().any(|line| line.gap.is_some())
}

fn height(lines: &[Line<'_>]) -> f64 {
    let rows = if has_legend(lines) { lines.len() } else { 0 };
    LEGEND_TOP + LEGEND_ROW * (rows as f64 - 0.5)
}

fn legend(line: &Line<'_>, color: &str, row: usize, is_named: bool) -> Html {
    let y = LEGEND_TOP + LEGEND_ROW * row as f64;
    let gap = line.gap.map(|gap| {
        // Beside a name it would not fit.
        let normal = gap
            .normal_ms
            .filter(|_| !is_named)
            .map(|ms| format!(" (normal: {} ms)", show(ms)));
        format!(
            "longest gap {} ms{}",
            show(gap.length_ms),
            normal.unwrap_or_default()
        )
    });
    let parts: Vec<&str> = is_named
        .then_some(line.name)
        .into_iter()
        .chain(gap.as_deref())
        .collect();
    html! {
        @if gap.is_some() { rect x=(LEFT) y=(y - 11.0) width="18" height="13" fill=(color) opacity="0.2" {} }
        @if is_named { rect x=(LEFT) y=(y - 6.0) width="18" height="3" fill=(color) {} }
        text x=(LEFT + 24.0) y=(y) { (parts.join(", ")) }
    }
}

/// Draws steps, because a value stands for its whole interval. The slices within one pixel become a
/// vertical line from their lowest to their highest value, so a long run has a short path and keeps
/// its peaks.
fn path(quantity: &Quantity, line: &Line<'_>, x: &Axis, y: &Axis) -> String {
    let end_of = |slice: &Slice| x.at(line.seconds(slice.at_ms));
    let mut path = String::new();
    let mut start = LEFT;
    let mut is_drawing = false;
    for column in line
        .slices
        .chunk_by(|one, next| end_of(one) == end_of(next))
    {
        let end = column.first().map_or(start, end_of);
        let heights: Vec<f64> = column
            .iter()
            .filter_map(quantity.value)
            .map(|value| y.at(value))
            .collect();
        // Writing to a string cannot fail.
        if let Some(first) = heights.first() {
            _ = write!(
                path,
                "{}{start} {first}H{end}",
                if is_drawing { 'L' } else { 'M' }
            );
        }
        if heights.len() > 1 {
            let top = heights.iter().copied().fold(BOTTOM, f64::min);
            let bottom = heights.iter().copied().fold(TOP, f64::max);
            _ = write!(path, "V{top}V{bottom}");
        }
        is_drawing = !heights.is_empty();
        start = end;
    }
    path
}

/// Maps the values from zero to `max` onto the pixels from `from` to `to`.
struct Axis {
    max: f64,
    step: f64,
    from: f64,
    to: f64,
}

const STEPS_MAX: u8 = 6;

impl Axis {
    fn at(&self, value: f64) -> f64 {
        (self.from + (value / self.max).clamp(0.0, 1.0) * (self.to - self.from)).round()
    }

    fn ticks(&self) -> impl Iterator<Item = f64> {
        (0..=STEPS_MAX)
            .map(|number| f64::from(number) * self.step)
            .filter(|value| *value <= self.max)
    }
}

/// The smallest step of 1, 2 or 5 times a power of ten that reaches `max` within [`STEPS_MAX`].
fn tick_step(max: f64) -> f64 {
    let least = max / f64::from(STEPS_MAX);
    let power = 10_f64.powf(least.log10().floor());
    [1.0, 2.0, 5.0]
        .into_iter()
        .map(|digit| digit * power)
        .find(|step| *step >= least)
        .unwrap_or(10.0 * power)
}

fn tick_text(value: f64) -> String {
    if value >= 1e6 {
        return format!("{} M", value / 1e6);
    }
    let text = show(value);
    if text.contains('.') {
        text.trim_end_matches('0').trim_end_matches('.').to_owned()
    } else {
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slices(latencies_ms: &[f64]) -> Vec<Slice> {
        let slice = |(index, &ms): (usize, &f64)| Slice {
            at_ms: 1000.0 * (index + 1) as f64,
            connects: ms,
            p99_ms: ms,
            max_ms: ms,
            ..Slice::default()
        };
        latencies_ms.iter().enumerate().map(slice).collect()
    }

    fn svg(latencies_ms: &[f64]) -> Option<String> {
        chart(&P99, &[Line::storm("run", &slices(latencies_ms))], &[]).map(Html::into_string)
    }

    #[test]
    fn a_storm_begins_at_zero_and_an_interval_without_samples_has_no_line() {
        let drawn = svg(&[0.0, 0.0, 10.0, 0.0, 5.0]).unwrap();
        assert!(drawn.contains(r#"d="M66 36H196M326 121H456""#), "{drawn}");
        assert_eq!(svg(&[0.0]), None);
        assert_eq!(svg(&[]), None);
    }

    #[test]
    fn servers_with_equal_shares_are_stacked_up_to_their_total() {
        let share = [Slice {
            at_ms: 1000.0,
            connected: 100,
            measured: true,
            ..Slice::default()
        }];
        let servers = ["a", "b", "c"].map(|name| Line::storm(name, &share));
        let drawn = servers_chart(&servers, &[]).unwrap().into_string();
        let places =
            [36, 93, 149].map(|top| drawn.find(&format!("M66 {top}H456V206H66z")).unwrap());
        assert!(places.is_sorted() && drawn.contains(">300<"), "{drawn}");
    }

    #[test]
    fn a_long_run_gives_a_small_chart_that_keeps_its_peak() {
        let mut latencies_ms = vec![1.0; 20_000];
        latencies_ms[12_345] = 10.0;
        let drawn = svg(&latencies_ms).unwrap();
        assert!(drawn.len() < 15_000 && drawn.contains("V36V189"), "{drawn}");
    }

    #[test]
    fn the_storm_plot_names_each_broker_in_both_charts() {
        let file = storm_svg(
            "a & b",
            &[
                ("first".into(), slices(&[1.0, 2.0])),
                ("second".into(), Vec::new()),
            ],
        );
        assert!(file.contains("a &amp; b"), "{file}");
        assert_eq!(
            [">first<", ">second<"].map(|name| file.matches(name).count()),
            [2, 2]
        );
    }
}
