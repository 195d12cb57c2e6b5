// Line charts over time, drawn as SVG. The pointer or the arrow keys select a moment, whose values appear in the legend.

import { h, patch, svg } from "./dom.js";
import * as format from "./format.js";

/** @typedef {{name: string, values: (number | null)[]}} Line A value is `null` if it is unknown. */
/** @typedef {[time: number, value: number, base: number]} Point */
/** @typedef {{values: (number | null)[], bases: number[]}} Band A line as it is drawn, and the lower edge of its area. */
/**
 * Times are in seconds since the Unix epoch. A mark is an event to point out.
 * @typedef {{from: number, to: number, step: number, times: number[], lines: Line[], marks: {at: number, text: string}[]}} Data
 */

const HEIGHT = 170;
const LEFT = 52;
const TOP = 14;
const BOTTOM = HEIGHT - 20;
const LABEL_HEIGHT = 12;
const CHARACTER_WIDTH = 6.5;
const COLOURS = 6;
const DAY_SECONDS = 86_400;

/**
 * @param {string} title
 * @param {AbortSignal} signal
 * @param {boolean} [isStacked] Draws each line on top of those before it, so that the last one is the total.
 */
export function chart(title, signal, isStacked = false) {
  const legend = h("ul", { class: "legend" });
  const plot = h("div", {
    class: isStacked ? "plot stacked" : "plot",
    tabindex: 0,
    role: "group",
    "aria-label": `${title}. Arrow keys select a moment.`,
  });
  /** @type {Data | undefined} */
  let data;
  /** @type {number | undefined} The selected time. */
  let selected;

  function draw() {
    if (!data || plot.clientWidth === 0) return;
    const { from, to, step, times, lines, marks } = data;
    const right = plot.clientWidth - 4;
    const bands = bandsOf(times, lines, isStacked);
    const highest = Math.max(...bands.flatMap((band) => band.values.map(Number)), 0);
    const levels = ticks(highest || 4);
    const top = levels[levels.length - 1];
    const x = (/** @type {number} */ time) =>
      Math.round(LEFT + (Math.max(time - from, 0) / (to - from)) * (right - LEFT));
    const y = (/** @type {number} */ value) =>
      Math.round(10 * (BOTTOM - (value / top) * (BOTTOM - TOP))) / 10;
    const index = selected === undefined ? times.length - 1 : nearest(times, selected);
    const rule = (/** @type {number} */ time, /** @type {string} */ style) =>
      svg("line", { class: style, x1: x(time), x2: x(time), y1: TOP, y2: BOTTOM });
    const corners = (/** @type {Point[]} */ run) =>
      run.map(([time, value]) => `${x(time)} ${y(value)}`).join("L");
    const floor = (/** @type {Point[]} */ run) =>
      run
        .map(([time, , base]) => `L${x(time)} ${y(base)}`)
        .reverse()
        .join("");
    // "h0" makes a single sample a dot.
    const stroke = (/** @type {Band} */ band) =>
      runs(times, band, step)
        .map((run) => `M${corners(run)}h0`)
        .join("");
    const area = (/** @type {Band} */ band) =>
      runs(times, band, step)
        .map((run) => `M${corners(run)}${floor(run)}z`)
        .join("");
    const labels = right > 440 ? 5 : 3;
    const visible = marks.filter((mark) => mark.at >= from);
    patch(
      plot,
      svg(
        "svg",
        { width: plot.clientWidth, height: HEIGHT, "aria-hidden": "true" },
        levels.map((value) => [
          svg("line", { class: "grid", x1: LEFT, x2: right, y1: y(value), y2: y(value) }),
          svg(
            "text",
            { x: LEFT - 6, y: y(value) + 4, "text-anchor": "end" },
            format.compact(value),
          ),
        ]),
        Array.from({ length: labels }, (_, n) => {
          const time = from + ((to - from) * n) / (labels - 1);
          const anchor = n === 0 ? "start" : n === labels - 1 ? "end" : "middle";
          return svg(
            "text",
            { x: x(time), y: HEIGHT - 3, "text-anchor": anchor },
            timeLabel(time, to - from),
          );
        }),
        visible.map((mark) => rule(mark.at, "mark")),
        bands.map((band, n) => svg("path", { class: `area colour${n % COLOURS}`, d: area(band) })),
        bands
          .map((band, n) => svg("path", { class: `line colour${n % COLOURS}`, d: stroke(band) }))
          .reverse(),
        markLabels(visible, x, right),
        selected !== undefined && index >= 0 && rule(times[index], "cursor"),
      ),
    );
    const value = (/** @type {Line} */ { values }) =>
      index < 0 ? "–" : values[index] === null ? "unknown" : format.number(values[index]);
    patch(
      legend,
      lines.map((line, n) =>
        h("li", { class: `colour${n % COLOURS}` }, line.name, " ", h("b", {}, value(line))),
      ),
      step > 1 &&
        h("li", { title: "Short peaks are higher." }, `Means of ${format.duration(step * 1000)}`),
      selected !== undefined &&
        index >= 0 &&
        h("li", {}, `at ${format.moment(times[index] * 1000)}`),
    );
  }

  /** @param {number | undefined} time */
  function select(time) {
    selected = time;
    draw();
  }

  plot.onpointermove = ({ clientX }) => {
    const { left, width } = plot.getBoundingClientRect();
    if (data)
      select(data.from + ((clientX - left - LEFT) / (width - 4 - LEFT)) * (data.to - data.from));
  };
  plot.onpointerleave = plot.onblur = () => select(undefined);
  plot.onkeydown = (event) => {
    const direction = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    if (!data || !direction) return;
    event.preventDefault();
    select(data.times[nearest(data.times, selected ?? data.to) + direction] ?? selected);
  };
  const observer = new ResizeObserver(draw);
  observer.observe(plot);
  signal.addEventListener("abort", () => observer.disconnect());
  return {
    element: h(
      "section",
      { class: "card chart" },
      h("header", {}, h("h2", {}, title), legend),
      plot,
    ),
    /** @param {Data} next */
    update(next) {
      data = next;
      draw();
    },
  };
}

/**
 * Puts each label into the highest row that has room for it. Only a label below the chart's last row is left out.
 * @param {Data["marks"]} marks
 * @param {(time: number) => number} x
 * @param {number} right
 */
function markLabels(marks, x, right) {
  /** @type {[left: number, right: number][][]} */
  const rows = Array.from({ length: Math.floor((BOTTOM - TOP) / LABEL_HEIGHT) }, () => []);
  return marks.map(({ at, text }) => {
    const width = (text.length + 1) * CHARACTER_WIDTH;
    const isAtEnd = x(at) + width > right;
    const start = isAtEnd ? x(at) - width : x(at);
    const row = rows.findIndex((taken) =>
      taken.every(([from, to]) => to <= start || start + width <= from),
    );
    if (row < 0) return null;
    rows[row].push([start, start + width]);
    const place = { x: x(at) + (isAtEnd ? -2 : 2), y: TOP - 4 + row * LABEL_HEIGHT };
    return svg("text", { class: "mark", ...place, "text-anchor": isAtEnd ? "end" : "start" }, text);
  });
}

/**
 * Up to seven round values, from 0 to the first one that is at least `highest`.
 * @param {number} highest
 */
function ticks(highest) {
  const power = 10 ** Math.floor(Math.log10(highest < 1 ? highest / 6 : Math.max(highest / 6, 1)));
  const distance = power * ([1, 2, 5].find((factor) => factor * power * 6 >= highest) ?? 10);
  return Array.from({ length: Math.ceil(highest / distance) + 1 }, (_, n) => n * distance);
}

/**
 * @param {number[]} times
 * @param {Line[]} lines
 * @param {boolean} isStacked
 * @returns {Band[]}
 */
function bandsOf(times, lines, isStacked) {
  let sums = times.map(() => 0);
  return lines.map(({ values }) => {
    const bases = sums;
    if (isStacked) sums = bases.map((base, n) => base + Number(values[n]));
    return { bases, values: values.map((value, n) => (value === null ? null : bases[n] + value)) };
  });
}

/**
 * Splits a line at each gap in the samples and at each unknown value.
 * @param {number[]} times
 * @param {Band} band
 * @param {number} step
 */
function runs(times, { values, bases }, step) {
  /** @type {Point[][]} */
  const all = [];
  for (const [n, value] of values.entries()) {
    if (value === null) continue;
    if (n === 0 || values[n - 1] === null || times[n] - times[n - 1] > step + 2) all.push([]);
    all[all.length - 1].push([times[n], value, bases[n]]);
  }
  return all;
}

/**
 * @param {number} time
 * @param {number} range In seconds.
 */
function timeLabel(time, range) {
  const weekday = range >= DAY_SECONDS ? "short" : undefined;
  return new Date(time * 1000).toLocaleString("en-GB", {
    weekday,
    hour: "2-digit",
    minute: "2-digit",
    second: range < 3600 ? "2-digit" : undefined,
  });
}

/**
 * The index of the time that is nearest to `time`, or -1 if there are none.
 * @param {number[]} times
 * @param {number} time
 */
function nearest(times, time) {
  const distances = times.map((other) => Math.abs(other - time));
  return distances.indexOf(Math.min(...distances));
}
