// Paints the translucent min/max bands around lines, on a canvas below the Plotly chart. Plotly is too slow for this:
// on every poll it would rebuild ten outlines of 1,200 points.

import { getColor } from "./theme.js";
import { BAND } from "./traces.js";
import { getColumn, hasValue, listShownTraces } from "./values.js";

export function paintBands(chart) {
  const { canvas, plot, points, range } = chart;
  const shown = listShownTraces(chart).filter((trace) => trace.band && getColumn(chart, trace, "low"));
  canvas.hidden = !shown.length;
  if (canvas.hidden) return;
  const ratio = globalThis.devicePixelRatio || 1;
  const [width, height] = [Math.round(plot.width * ratio), Math.round(plot.height * ratio)];
  // Resize only when necessary, because setting the size clears the canvas and reallocates its memory.
  if (canvas.width !== width || canvas.height !== height) [canvas.width, canvas.height] = [width, height];
  const context = canvas.getContext("2d");
  context.setTransform(ratio, 0, 0, ratio, 0, 0);
  context.clearRect(0, 0, plot.width, plot.height);
  const plotWidth = plot.width - plot.left - plot.right;
  const plotHeight = plot.height - plot.top - plot.bottom;
  context.save();
  context.beginPath();
  context.rect(plot.left, plot.top, plotWidth, plotHeight);
  context.clip();
  const xs = points.times.map((time) => plot.left + ((time - range.start) / (range.end - range.start)) * plotWidth);
  for (const trace of shown) {
    const { start: bottom, end: top } = plot.axes[trace.right ? 1 : 0];
    const toY = (value) => plot.top + ((top - value) / (top - bottom)) * plotHeight;
    const path = buildBandPath(xs, points.values[`${trace.metric}:low`], points.values[`${trace.metric}:high`], toY);
    context.fillStyle = getColor(trace.token, BAND.fill);
    context.fill(path);
    // Stroke the outline too, so that a spike only one step wide is visible.
    context.strokeStyle = getColor(trace.token, BAND.edge);
    context.stroke(path);
  }
  context.restore();
}

// The area between `low` and `high`. Each gap in the data starts a new subpath.
function buildBandPath(xs, low, high, toY) {
  const path = new Path2D();
  let start = 0;
  for (let index = 0; index <= xs.length; index += 1) {
    if (index < xs.length && hasValue(low[index]) && hasValue(high[index])) continue;
    if (index - start > 1) {
      path.moveTo(xs[start], toY(high[start]));
      for (let i = start + 1; i < index; i += 1) path.lineTo(xs[i], toY(high[i]));
      for (let i = index - 1; i >= start; i -= 1) path.lineTo(xs[i], toY(low[i]));
      path.closePath();
    }
    start = index + 1;
  }
  return path;
}
