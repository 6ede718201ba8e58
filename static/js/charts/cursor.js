// The cursor that a page's charts share. It is an HTML overlay, so moving it redraws no plot.

import { HALF_CHARACTER } from "./figure.js";
import { updateLegend } from "./legend.js";
import { formatChartTime } from "./time.js";
import { findIndexAt, getHeights, hasValue, listShownTraces, toPercent } from "./values.js";
import { onPage } from "../core/page.js";

// The legend points out a line that is this close to the pointer, as a fraction of the plot's height.
const NEAR = 0.08;
// The space around the cursor's time, and how far its center stays from the right edge (static/css/plots.css).
const LABEL_MARGIN_PX = 14;
const LABEL_INSET_PX = 40;

// The chart that has the cursor, with the pointer's `x` and `y` as fractions of the plot, or the `time` set by a key.
let cursor = null;
onPage(() => {
  cursor = null;
});

/** Let the mouse, touch and the arrow keys move the cursor on a chart. */
export function watchCursor(chart, onMove) {
  const { element } = chart;
  const move = (position) => {
    if (!position && cursor?.chart !== chart) return;
    cursor = position && { chart, ...position };
    onMove();
  };
  const followPointer = (event) => {
    const box = chart.area.getBoundingClientRect();
    const [x, y] = [(event.clientX - box.left) / box.width, (box.bottom - event.clientY) / box.height];
    move(chart.plot && x >= 0 ? { x: Math.min(x, 1), y } : null);
  };
  element.addEventListener("pointermove", followPointer);
  element.addEventListener("pointerdown", followPointer);
  // After a touch, the cursor stays until the plot loses focus.
  element.addEventListener("pointerleave", (event) => {
    if (event.pointerType !== "touch") move(null);
    else if (cursor) element.focus({ preventScroll: true });
  });
  for (const name of ["blur", "pointercancel"]) element.addEventListener(name, () => move(null));
  element.addEventListener("keydown", (event) => {
    if (event.key === "Escape") move(null);
    const time = chart.plot && !event.altKey && !event.metaKey ? findTimeForKey(chart, event) : undefined;
    if (time === undefined) return;
    event.preventDefault();
    move({ time });
  });
}

function findTimeForKey({ points, range }, { key, shiftKey }) {
  const times = points.times.filter((at) => at >= range.start && at <= range.end);
  const now = getCursorTime();
  const index = now === null ? times.length : times.findLastIndex((at) => at <= now);
  const stride = shiftKey ? 10 : 1;
  const wanted = { ArrowLeft: index - stride, ArrowRight: index + stride, Home: 0, End: Infinity }[key];
  return wanted === undefined ? undefined : times[Math.max(0, Math.min(wanted, times.length - 1))];
}

function getCursorTime() {
  if (!cursor?.chart.element.isConnected) return null;
  const { start, end } = cursor.chart.range;
  const time = cursor.time ?? start + cursor.x * (end - start);
  const point = cursor.chart.points.times[findIndexAt(cursor.chart, time)];
  return point >= start && point <= end ? point : time;
}

/** Show the cursor on a chart, and its values in the legend. Without a cursor, the legend has the latest values. */
export function showCursor(chart) {
  const time = getCursorTime();
  const line = chart.area.querySelector(".plot-cursor");
  line.hidden = time === null || !chart.plot || time < chart.range.start || time > chart.range.end;
  if (line.hidden) {
    updateLegend(chart, null);
    return;
  }
  line.style.setProperty("--at", `${toPercent(chart.range, time)}%`);
  line.firstElementChild.textContent = formatChartTime(chart, time);
  hideCoveredLabels(chart, time, line.firstElementChild.textContent);
  const index = findIndexAt(chart, time);
  updateLegend(chart, index, cursor.chart === chart ? findNearestTrace(chart, index) : undefined);
}

// Widths are estimated, because measuring would force a layout for each chart on every pointer move.
function hideCoveredLabels({ element, plot, range }, time, text) {
  const width = plot.width - plot.left - plot.right;
  const center = plot.left + Math.min((toPercent(range, time) / 100) * width, width - LABEL_INSET_PX);
  for (const label of element.querySelectorAll(".xtick text[transform]")) {
    const reach = (text.length + label.textContent.length) * HALF_CHARACTER + LABEL_MARGIN_PX;
    label.toggleAttribute("data-covered", Math.abs(label.transform.baseVal[0].matrix.e - center) < reach);
  }
}

function findNearestTrace(chart, index) {
  const shown = listShownTraces(chart);
  const distances = shown.map((trace) => {
    const height = getHeights(chart, trace)[index];
    const { start, end } = chart.plot.axes.at(trace.right ? -1 : 0);
    return hasValue(height) ? Math.abs((height - start) / (end - start) - cursor.y) : Infinity;
  });
  const least = Math.min(...distances);
  return shown.length > 1 && least < NEAR ? shown[distances.indexOf(least)] : undefined;
}
