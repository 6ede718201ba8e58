// Draws the charts defined in dashboard/charts with plotly.js, in the current theme's colors.
//
// All charts on a page share one time range (time_range.js). Dragging selects a fixed range and loads it at a higher
// resolution. A double click returns to live.

import { drawChart } from "./chart_draw.js";
import { clearThemeCache } from "./chart_figure.js";
import { loadPlotly } from "./chart_library.js";
import { drawMarks, marksOfPage, watchMarks } from "./chart_marks.js";
import { formatter } from "./chart_words.js";
import { duration } from "./duration.js";
import { advanceLiveRange, followLive, getRangeParams, getTimeRange, setFixedRange } from "./time_range.js";

const RETRY_MS = 5_000;
const charts = new Map();
const view = { asked: 0, libraryFailed: false };

function init() {
  for (const element of document.querySelectorAll("[data-chart]")) addChart(element);
  if (!charts.size) return;
  addListeners();
  if (document.readyState === "complete") drawWhenLoaded();
  else addEventListener("load", drawWhenLoaded);
  if ([...charts.values()].some((chart) => chart.points === null)) fetchPoints(getTimeRange());
}

async function drawWhenLoaded() {
  try {
    await loadPlotly();
  } catch (error) {
    for (const { element } of charts.values()) delete element.dataset.state;
    view.libraryFailed = true;
    setError(error.message);
    setTimeout(drawWhenLoaded, RETRY_MS);
    return;
  }
  if (view.libraryFailed) setError("");
  charts.forEach(scheduleDraw);
}

function addChart(element) {
  const config = JSON.parse(document.getElementById(element.dataset.chartData).textContent);
  const chart = {
    element,
    figure: config.figure,
    zone: config.zone,
    cadence: config.cadence,
    points: config.points,
    live: null,
    // The `step` and its caption (`says`) of the displayed points and of the live points.
    resolution: config.window,
    liveResolution: config.window,
    due: false,
    drawn: false,
    dragging: false,
  };
  charts.set(config.figure.key, chart);
  element.addEventListener("warren:chart", (event) => applyLivePoints(chart, event.detail));
  element.addEventListener("pointerdown", () => {
    chart.dragging = true;
  });
  new ResizeObserver(() => scheduleDraw(chart)).observe(element);
  if (chart.points) scheduleDraw(chart);
}

/** The page's charts and their time range, for use by other modules. */
export const chartsByKey = charts;
export const getChartWindow = (chart) => ({ ...getTimeRange(), step: chart.resolution.step });

function addListeners() {
  const redrawAll = () => charts.forEach(scheduleDraw);
  const applyTheme = () => {
    clearThemeCache();
    redrawAll();
  };
  watchMarks(redrawAll);
  new MutationObserver(applyTheme).observe(document.documentElement, {
    attributes: true,
    attributeFilter: ["data-theme"],
  });
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", applyTheme);
  addEventListener("pointerup", endDrag);
  addEventListener("pointercancel", endDrag);
  document.addEventListener("warren:window", applyTimeRange);
  // Without a WebSocket no live points arrive, and live.js refreshes the page instead. Fetch the points too.
  document.addEventListener("warren:redrawn", () => {
    for (const chart of charts.values()) chart.live = null;
    if (getTimeRange().range) fetchPoints(getTimeRange());
  });
  document.addEventListener("visibilitychange", () => {
    if (!document.hidden) redrawAll();
  });
}

function endDrag() {
  for (const chart of charts.values()) {
    if (!chart.dragging) continue;
    chart.dragging = false;
    if (chart.late) scheduleDraw(chart);
  }
}

// Apply a live frame. `whole` holds all of the server's points for the live range.
function applyLivePoints(chart, { whole, atMs }) {
  const newest = whole.times.at(-1);
  if (newest === undefined) return;
  chart.live = whole;
  // A fixed time range gets no live points, so it is loaded again when a line changes to another queue.
  if (updateTraceNames(chart) && !getTimeRange().range) fetchPoints(getTimeRange());
  // Extend the range to the latest poll, not just to the start of its step, so that fixing the range keeps that poll.
  advanceLiveRange(Math.max(newest, atMs));
  if (!getTimeRange().range) return;
  chart.points = whole;
  scheduleDraw(chart);
}

// Overview's top queues change while the page is open, so read the names from its live legend. Returns whether any name
// changed.
function updateTraceNames({ figure }) {
  let changed = false;
  for (const trace of figure.traces) {
    const legend = document.querySelector(`[data-chart-name="${figure.key}.${trace.metric}"]`);
    const name = legend?.textContent.trim() ?? trace.name;
    changed ||= name !== trace.name;
    trace.name = name;
  }
  return changed;
}

function applyTimeRange() {
  const timeRange = getTimeRange();
  view.asked += 1;
  for (const chart of charts.values()) {
    if (timeRange.range && chart.live) Object.assign(chart, { points: chart.live, resolution: chart.liveResolution });
    scheduleDraw(chart);
  }
  if (!timeRange.range || [...charts.values()].some((chart) => !chart.live)) fetchPoints(timeRange);
}

// Load every chart's points for a time range. Charts with the same URL share one request.
async function fetchPoints(timeRange) {
  const requestId = (view.asked += 1);
  const urls = new Set([...charts.values()].map((chart) => chart.element.dataset.pointsUrl));
  const query = getRangeParams(timeRange);
  await Promise.all(
    [...urls].map(async (text) => {
      const url = new URL(text, location.href);
      for (const [name, value] of Object.entries(query)) url.searchParams.set(name, value);
      try {
        const response = await fetch(url, { headers: { Accept: "application/json" }, credentials: "same-origin" });
        if (!response.ok) throw new Error(`${response.status}`);
        const data = await response.json();
        if (requestId === view.asked) applyFetchedPoints(data, timeRange);
      } catch {
        if (requestId === view.asked) setError("Could not load this time range. Select a range to try again.");
      }
    }),
  );
}

function applyFetchedPoints(data, timeRange) {
  if (globalThis.Plotly) setError("");
  for (const [key, points] of Object.entries(data.charts)) {
    const chart = charts.get(key);
    if (!chart) continue;
    chart.resolution = data.window;
    if (timeRange.range) chart.liveResolution = data.window;
    // Prefer live points that arrived during the request, because they are newer.
    chart.points = (timeRange.range && chart.live) || points;
    if (timeRange.range && points.times.length) advanceLiveRange(points.times.at(-1));
    scheduleDraw(chart);
  }
}

function setError(message) {
  for (const element of document.querySelectorAll("[data-chart-say]")) {
    element.textContent = message;
    element.hidden = !message;
  }
}

// Draw a chart at most once per animation frame, and never during a drag.
function scheduleDraw(chart) {
  if (chart.dragging) {
    chart.late = true;
    return;
  }
  chart.late = false;
  if (chart.due || !chart.points || document.hidden) return;
  chart.due = true;
  requestAnimationFrame(() => {
    chart.due = false;
    // The chart's table of values doesn't wait for Plotly.
    if (!globalThis.Plotly) updateTable(chart);
    else if (chart.element.clientWidth) render(chart);
  });
}

function render(chart) {
  updateTraceNames(chart);
  chart.marks = marksOfPage();
  delete chart.element.dataset.state;
  drawChart(chart, getChartWindow(chart));
  drawMarks(chart, getChartWindow(chart));
  updateTable(chart);
  const caption = chart.element.closest(".card")?.querySelector("[data-chart-step]");
  const { says, step } = chart.resolution;
  if (caption) caption.textContent = says || `one point every ${duration(step / 1000)}`;
  chart.element.dispatchEvent(new CustomEvent("warren:drawn"));
  if (chart.drawn) return;
  chart.drawn = true;
  chart.element.on("plotly_relayout", (change) => handleZoom(chart, change));
  chart.element.on("plotly_doubleclick", () => {
    if (!getTimeRange().range) followLive();
  });
}

function handleZoom(chart, change) {
  const from = change["xaxis.range[0]"] ?? change["xaxis.range"]?.[0];
  const to = change["xaxis.range[1]"] ?? change["xaxis.range"]?.[1];
  if (from === undefined || to === undefined) return;
  chart.dragging = false;
  const toTimestamp = chart.fromAxis;
  const start = Math.round(toTimestamp(from));
  const end = Math.round(toTimestamp(to));
  if (Number.isFinite(start) && Number.isFinite(end) && end > start) setFixedRange({ start, end });
}

function updateTable(chart) {
  for (const table of document.querySelectorAll(`[data-chart-table="${chart.figure.key}"]`)) {
    for (const trace of chart.figure.traces) {
      const format = formatter(trace.right ? chart.figure.right : chart.figure.axis);
      for (const [part, value] of Object.entries(summarizeSeries(chart, trace.metric))) {
        const cell = table.querySelector(`[data-chart-${part}="${trace.metric}"]`);
        if (cell) setCellText(cell, value === undefined ? "unknown" : format(value));
      }
    }
  }
}

// If the cell has a reason for an unknown value, show a dash with the reason as its tooltip, like the rest of the UI.
function setCellText(cell, text) {
  if (text !== "unknown" || !cell.dataset.why) {
    if (cell.textContent !== text) cell.textContent = text;
    return;
  }
  if (cell.firstElementChild) return;
  const dash = document.createElement("span");
  dash.className = "unknown";
  dash.dataset.tip = cell.dataset.why;
  dash.tabIndex = 0;
  dash.textContent = "—";
  cell.replaceChildren(dash);
}

// A series' last known value, and its minimum and maximum within the time range.
function summarizeSeries({ points }, key) {
  const values = points.values[key] ?? [];
  const lows = points.values[`${key}:low`];
  const highs = points.values[`${key}:high`];
  const { start, end } = getTimeRange();
  let low;
  let high;
  values.forEach((value, index) => {
    if (value === null || points.times[index] < start || points.times[index] > end) return;
    const min = lows?.[index] ?? value;
    const max = highs?.[index] ?? value;
    if (low === undefined || min < low) low = min;
    if (high === undefined || max > high) high = max;
  });
  return { last: values.findLast((value) => value !== null), low, high };
}

init();
