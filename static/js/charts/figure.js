// Builds a chart's Plotly data and layout from its definition, points, time range and theme. Nothing is drawn here.

import { axisFor } from "./axis.js";
import { getColor } from "./theme.js";
import { listTimeTicks } from "./time.js";
import { buildTraces, TRANSPARENT } from "./traces.js";
import { findExtremes, getColumn, getHeights, listShownTraces } from "./values.js";
import { STATE_LABELS } from "./words.js";

// The height of the event strip between the plot and the time labels, in px.
const STRIP = 22;
export const HALF_CHARACTER = 2.9;

// All numeric axes are equally wide, so that stacked charts align.
const getAxisWidth = (kind) => (kind in STATE_LABELS ? 120 : 58);

/**
 * Return `data` and `layout` for Plotly, and `plot`, which has the margins and the y-axes. With `bands`, `data`
 * includes the min/max bands, for image export.
 */
export function figureOf(chart, { width, height, bands = false }) {
  const { figure } = chart;
  const axes = computeAxes(chart, height > 300 ? 8 : 5);
  const right = figure.right ? getAxisWidth(figure.right) : 12;
  const plot = { left: getAxisWidth(figure.axis), right, top: 10, bottom: STRIP + 18, width, height, axes };
  const layout = {
    width,
    height,
    autosize: false,
    showlegend: false,
    margin: { l: plot.left, r: right, t: plot.top, b: plot.bottom, pad: 0 },
    paper_bgcolor: TRANSPARENT,
    plot_bgcolor: TRANSPARENT,
    font: { family: getComputedStyle(document.body).fontFamily, size: 11, color: getColor("--s-axis") },
    dragmode: matchMedia("(pointer: coarse)").matches ? false : "zoom",
    hovermode: false,
    xaxis: buildXAxis(chart, plot),
    yaxis: buildYAxis(axes[0]),
  };
  if (figure.right)
    layout.yaxis2 = { ...buildYAxis(axes[1]), overlaying: "y", side: "right", showgrid: false, zeroline: false };
  return { data: buildTraces(chart, { bands }), layout, plot };
}

// Two axes share their gridlines. States and percentages have a natural end, so the other axis adapts to them.
function computeAxes(chart, intervals) {
  const { right } = chart.figure;
  const rightLeads = right === "share" || right in STATE_LABELS;
  const leader = computeAxis(chart, rightLeads, intervals);
  const axes = right ? [leader, computeAxis(chart, !rightLeads, leader.ticks.length - 1, true)] : [leader];
  if (chart.bounds) return axes;
  // Without headroom, a line at 100% would be clipped.
  const least = [chart.figure.axis, right].includes("share") ? 1.01 : 1;
  const stretch = Math.max(least, (leader.end - leader.start) / (leader.ticks.at(-1) - leader.start));
  for (const axis of axes) axis.end = axis.start + stretch * (axis.ticks.at(-1) - axis.start);
  return rightLeads ? axes.reverse() : axes;
}

function computeAxis(chart, right, intervals, exact = false) {
  const { figure, bounds } = chart;
  const [kind, floor] = right ? [figure.right, figure.right_floor] : [figure.axis, figure.floor];
  if (bounds) return { ...axisFor(kind, bounds[1], 0, bounds[0], intervals), start: bounds[0], end: bounds[1] };
  const columns = listShownTraces(chart)
    .filter((trace) => Boolean(trace.right) === right)
    .flatMap((trace) => [
      getHeights(chart, trace),
      ...["low", "high", "then", "usual-high"].map((part) => getColumn(chart, trace, part)),
    ]);
  const { low = 0, high = 0 } = findExtremes(chart, columns);
  const levels = right ? [] : (figure.thresholds ?? []).map(({ value }) => value);
  return axisFor(kind, Math.max(high, ...levels, 0), floor, Math.min(low, ...levels, 0), intervals, exact);
}

const AXIS = { type: "linear", tickmode: "array", ticklabeloverflow: "allow", ticks: "", automargin: false };

function buildYAxis(axis) {
  return {
    ...AXIS,
    range: [axis.start, axis.end],
    fixedrange: true,
    tickvals: axis.ticks,
    ticktext: axis.texts,
    ticklabelstandoff: 4,
    gridcolor: getColor("--s-grid"),
    zerolinecolor: getColor("--c-line-strong"),
  };
}

function buildXAxis(chart, { left, right, width }) {
  const { start, end } = chart.range;
  const length = width - left - right;
  // Omit a label that would overflow the chart. Plotly could do this, but would measure every label on every redraw.
  const fits = ({ time, text }) => ((end - time) / (end - start)) * length + right >= text.length * HALF_CHARACTER;
  const ticks = listTimeTicks(chart, length).filter(fits);
  return {
    ...AXIS,
    range: [start, end],
    tickvals: ticks.map((tick) => tick.time),
    ticktext: ticks.map((tick) => tick.text),
    ticklabelstandoff: STRIP,
    tickangle: 0,
    gridcolor: getColor("--s-grid", 0.5),
    zeroline: false,
  };
}
