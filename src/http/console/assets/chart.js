// Line charts over time, drawn as SVG. The pointer or the arrow keys select a moment, whose values appear in the legend.

import { h, patch, svg } from "./dom.js";
import * as format from "./format.js";

/** @typedef {{name: string, values: (number | null)[]}} Line A value is `null` if it is unknown. */
/**
 * Times are in seconds since the Unix epoch. A mark is an event to point out.
 * @typedef {{from: number, to: number, step: number, times: number[], lines: Line[], marks: {at: number, text: string}[]}} Data
 */

const HEIGHT = 150;
const LEFT = 52;
const TOP = 14;
const BOTTOM = HEIGHT - 20;
const COLOURS = 6;

/**
 * @param {string} title
 * @param {AbortSignal} signal
 * @param {(value: number) => string} [unit]
 */
export function chart(title, signal, unit) {
  const legend = h("ul", { class: "legend" });
  const plot = h("div", { class: "plot", tabindex: 0, role: "group", "aria-label": `${title}. Arrow keys select a moment.` });
  /** @type {Data | undefined} */
  let data;
  /** @type {number | undefined} The selected time. */
  let selected;

  function draw() {
    if (!data || plot.clientWidth === 0) return;
    const { from, to, step, times, lines, marks } = data;
    const right = plot.clientWidth - 4;
    const top = ceiling(Math.max(2, ...lines.flatMap((line) => line.values.map(Number))));
    const x = (/** @type {number} */ time) => Math.round(LEFT + (Math.max(time - from, 0) / (to - from)) * (right - LEFT));
    const y = (/** @type {number} */ value) => Math.round(10 * (BOTTOM - (value / top) * (BOTTOM - TOP))) / 10;
    const index = selected === undefined ? times.length - 1 : nearest(times, selected);
    const rule = (/** @type {number} */ time, /** @type {string} */ style) =>
      svg("line", { class: style, x1: x(time), x2: x(time), y1: TOP, y2: BOTTOM });
    // A gap in the samples or an unknown value is a gap in the line.
    const points = (/** @type {Line} */ { values }) =>
      values.map((value, n) => {
        const continues = n > 0 && values[n - 1] !== null && times[n] - times[n - 1] <= 3 * step;
        return value === null ? "" : `${continues ? "L" : "M"}${x(times[n])} ${y(value)}`;
      }).join("");
    const visible = marks.filter((mark) => mark.at >= from);
    patch(
      plot,
      svg(
        "svg",
        { width: plot.clientWidth, height: HEIGHT, "aria-hidden": "true" },
        [0, top / 2, top].map((value) => [
          svg("line", { class: "grid", x1: LEFT, x2: right, y1: y(value), y2: y(value) }),
          svg("text", { x: LEFT - 6, y: y(value) + 4, "text-anchor": "end" }, (unit ?? format.compact)(value)),
        ]),
        ["start", "middle", "end"].map((anchor, n) => {
          const time = from + ((to - from) * n) / 2;
          return svg("text", { x: x(time), y: HEIGHT - 3, "text-anchor": anchor }, new Date(time * 1000).toLocaleTimeString("en-GB"));
        }),
        visible.map((mark) => rule(mark.at, "mark")),
        visible.slice(0, 1).map(({ at, text }) => {
          return svg("text", { class: "mark", x: x(at), y: TOP - 4, "text-anchor": x(at) > right - 90 ? "end" : "start" }, text);
        }),
        lines.map((line, n) => svg("path", { class: `line colour${n % COLOURS}`, d: points(line) })).reverse(),
        selected !== undefined && index >= 0 && rule(times[index], "cursor"),
      ),
    );
    const value = (/** @type {Line} */ { values }) => (index < 0 ? "–" : values[index] === null ? "unknown" : (unit ?? format.number)(values[index]));
    patch(
      legend,
      lines.map((line, n) => h("li", { class: `colour${n % COLOURS}` }, line.name, " ", h("b", {}, value(line)))),
      selected !== undefined && index >= 0 && h("li", {}, `at ${format.moment(times[index] * 1000)}`),
    );
  }

  /** @param {number | undefined} time */
  function select(time) {
    selected = time;
    draw();
  }

  plot.onpointermove = ({ clientX }) => {
    const { left, width } = plot.getBoundingClientRect();
    if (data) select(data.from + ((clientX - left - LEFT) / (width - 4 - LEFT)) * (data.to - data.from));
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
    element: h("section", { class: "card chart" }, h("header", {}, h("h2", {}, title), legend), plot),
    /** @param {Data} next */
    update(next) {
      data = next;
      draw();
    },
  };
}

/**
 * The next round number whose half is also round.
 * @param {number} value
 */
function ceiling(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return power * ([1, 2, 4, 6, 8].find((factor) => factor * power >= value) ?? 10);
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
