// A chart's legend (templates/charts/legend.html). A series' color key hides it, and its name isolates it.

import { formatChartTime } from "./time.js";
import { findExtremes, getColumn, getLastValue, hasValue, listShownTraces } from "./values.js";
import { formatter } from "./words.js";

// A panel's legend with up to this many rows keeps its order.
const MAX_UNSORTED = 3;
// Values of the metric `lag_source`.
const LAG_AT_LEAST = 3;
const LAG_ABOUT = 4;

/** Handle the input on all legends. `redraw` is called with the chart that has changed. */
export function watchLegends(chartsByKey, redraw) {
  const listen = (name, handle) =>
    document.addEventListener(name, (event) => {
      const button = event.target.closest?.("[data-chart-legend] [data-series]");
      const chart = chartsByKey.get(button?.closest("[data-chart-legend]").dataset.chartLegend);
      const trace = chart?.figure.traces.find(({ metric }) => metric === button.parentElement.dataset.key);
      if (!trace) return;
      handle(chart, trace, event, button);
      redraw(chart);
    });
  listen("click", (chart, trace, event, button) => {
    chart.highlighted = null;
    if (button.dataset.series === "toggle" || event.ctrlKey || event.metaKey || event.shiftKey) toggle(chart, trace);
    else chart.isolated = chart.isolated === trace.name ? null : trace.name;
  });
  listen("pointerover", (chart, trace, event) => {
    if (event.pointerType === "mouse") chart.highlighted = trace.name;
  });
  listen("pointerout", (chart) => {
    chart.highlighted = null;
  });
}

function toggle(chart, trace) {
  const shown = listShownTraces(chart);
  for (const other of chart.figure.traces) {
    if (shown.includes(other) === (other === trace)) chart.hidden.add(other.name);
    else chart.hidden.delete(other.name);
  }
  chart.isolated = null;
}

/** Show the values of the point at `index`, or the latest ones if it is null. `nearest` is the trace to point out. */
export function updateLegend(chart, index, nearest) {
  const legend = chart.element.closest(".plot-box").querySelector("[data-chart-legend]");
  const rows = new Map([...legend.children].map((row) => [row.dataset.key, row]));
  sortRows(chart, legend, rows);
  const shown = listShownTraces(chart);
  chart.figure.traces.forEach((trace) => {
    const row = rows.get(trace.metric);
    const [toggleButton, isolateButton] = row.children;
    row.style.setProperty("--series", `var(${trace.token})`);
    row.toggleAttribute("data-hidden", !shown.includes(trace));
    row.toggleAttribute("data-nearest", trace === nearest);
    toggleButton.setAttribute("aria-pressed", shown.includes(trace));
    isolateButton.setAttribute("aria-pressed", chart.isolated === trace.name);
    if (!chart.points) return;
    const read = (part) => (index === null ? getLastValue(chart, trace, part) : getColumn(chart, trace, part)?.[index]);
    const values = { last: read(), then: read("then") };
    if (row.querySelector("[data-chart-low]")) {
      const columns = ["", "low", "high", "latest"].map((part) => getColumn(chart, trace, part));
      Object.assign(values, findExtremes(chart, columns));
    }
    // A standalone chart isn't live, so its last value has a time.
    const time = row.querySelector("[data-chart-at]");
    if (time) time.textContent = index === null && hasValue(values.last) ? describeLastTime(chart, trace) : "";
    const format = formatter(trace.right ? chart.figure.right : chart.figure.axis);
    for (const [part, value] of Object.entries(values)) {
      const cell = row.querySelector(`[data-chart-${part}]`);
      const sign = part === "last" && index === null ? getAccuracySign(chart, trace, value) : "";
      if (cell) setValue(cell, hasValue(value) ? sign + format(value) : null, trace);
    }
  });
}

/** Mark the latest consumer lag as a lower bound or an estimate, as dashboard/core/lag_accuracy.py does. */
function getAccuracySign(chart, trace, lag) {
  const source = chart.range === chart.period ? getColumn(chart, trace, "source")?.at(-1) : null;
  if (source === LAG_AT_LEAST && lag > 0) return "> ";
  return source === LAG_ABOUT ? "~ " : "";
}

// Sort a long legend by its latest values. Rows stay in place while the user points at them or tabs through.
function sortRows(chart, legend, rows) {
  const sign = { highest: -1, lowest: 1 }[legend.closest("[data-legend-order]")?.dataset.legendOrder];
  if (!sign || !chart.points || rows.size <= MAX_UNSORTED) return;
  if (!chart.legendKeys || !legend.matches(":hover, :has(:focus-visible)")) {
    const rank = (trace) => sign * (getLastValue(chart, trace) ?? sign * Number.MAX_VALUE);
    chart.legendKeys = [...chart.figure.traces].sort((a, b) => rank(a) - rank(b)).map((trace) => trace.metric);
  }
  const sorted = chart.legendKeys.flatMap((key) => rows.get(key) ?? []);
  if (sorted.every((row, i) => row === legend.children[i])) return;
  const focused = legend.querySelector(":focus");
  legend.prepend(...sorted);
  focused?.focus({ preventScroll: true });
}

function describeLastTime(chart, trace) {
  const column = getColumn(chart, trace);
  const time = chart.points.times.findLast((at, i) => at <= chart.range.end && hasValue(column[i]));
  return `at ${formatChartTime(chart, time)}`;
}

// An unknown value is a dash with the reason as its tooltip, like in the rest of the UI.
function setValue(cell, text, trace) {
  if (cell.textContent === (text ?? "—")) return;
  if (text !== null || !("why" in cell.dataset)) {
    cell.textContent = text ?? "—";
    return;
  }
  const dash = Object.assign(document.createElement("span"), { className: "unknown", tabIndex: 0, textContent: "—" });
  dash.dataset.tip = cell.dataset.why || `The value is ${trace.missing}.`;
  cell.replaceChildren(dash);
}
