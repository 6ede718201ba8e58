// Keeps the page's charts (templates/charts/plot.html) in step with their markup, their data and the time range.
//
// Most charts follow the time picker, and get their points from live frames and a URL. A standalone chart has its own
// `period`, and all of its points are in its configuration.

import { getServerTime } from "../shell/live/cells.js";
import { showCursor, watchCursor } from "./cursor.js";
import { drawChart } from "./draw.js";
import { watchLegends } from "./legend.js";
import { loadPlotly } from "./library.js";
import { drawMarks, watchMarks } from "./marks.js";
import { assignColors, watchTheme } from "./theme.js";
import { warmUpWhenIdle } from "./warm_up.js";
import { duration } from "../core/duration.js";
import { onPage } from "../core/page.js";
import {
  advanceLiveRange,
  buildRangeUrl,
  followLive,
  getRangeParams,
  getTimeRange,
  setFixedRange,
} from "../core/time_range.js";

const RETRY_MS = 5_000;
// If no poll arrives for this long, the clock moves a live range instead, so that an outage shows as a growing gap.
const IDLE_MS = 10_000;
// Live updates yield to the browser after this long, and redraw a chart outside the viewport only this often.
const FRAME_BUDGET_MS = 10;
const OFFSCREEN_MS = 30_000;

export const chartsByKey = new Map();
const listCharts = () => [...chartsByKey.values()];
// The charts to draw, each with whether the user is waiting for it.
const pending = new Map();
let animationFrame = 0;
let dragged = null;
let standaloneZoom = null;
let libraryRequested = false;

const getRange = (chart) => (chart.period ? (standaloneZoom ?? chart.period) : getTimeRange());
const describeRange = (range) => JSON.stringify(getRangeParams(range));

// Markup

function syncCharts() {
  const elements = new Map([...document.querySelectorAll("[data-chart]")].map((one) => [one.dataset.chart, one]));
  for (const [key, chart] of chartsByKey) if (!elements.has(key)) removeChart(key, chart);
  const outdated = [];
  for (const [key, element] of elements) {
    const chart = chartsByKey.get(key) ?? addChart(key, element);
    if (chart.element !== element) {
      // The markup was replaced. Moving the drawn plot into it avoids a flicker.
      element.parentElement.replaceChildren(chart.canvas, chart.element, chart.area);
      if (chart.focused?.isConnected) chart.focused.focus({ preventScroll: true });
    }
    if (readConfig(chart)) outdated.push(chart);
    showValues(chart);
  }
  fetchPoints(outdated);
  if (chartsByKey.size && !libraryRequested && document.readyState === "complete") drawWhenLoaded();
}

function addChart(key, element) {
  const chart = {
    element,
    canvas: element.previousElementSibling,
    area: element.nextElementSibling,
    points: null,
    live: null,
    hidden: new Set(),
    isolated: null,
    drawnAt: -Infinity,
  };
  chart.observers = [
    new ResizeObserver(() => scheduleDraw(chart, Boolean(chart.plot))),
    new IntersectionObserver((entries) => {
      chart.offscreen = !entries.at(-1).isIntersecting;
      requestFrame();
    }),
  ];
  for (const observer of chart.observers) observer.observe(element);
  element.addEventListener("warren:chart", (event) => applyLivePoints(chart, event.detail));
  element.addEventListener("pointerdown", (event) => {
    if (event.button === 0) dragged = chart;
  });
  // Plotly swallows `dblclick`, and its own timer misses double clicks on a busy page.
  element.addEventListener("mousedown", (event) => event.detail === 2 && zoom(chart, null), true);
  chart.area.querySelector(".plot-reset").addEventListener("click", () => zoom(chart, null));
  watchCursor(chart, () => chartsByKey.forEach(showCursor));
  chartsByKey.set(key, chart);
  return chart;
}

function removeChart(key, chart) {
  for (const observer of chart.observers) observer.disconnect();
  globalThis.Plotly?.purge(chart.element);
  chart.request = null;
  if (chart.period) standaloneZoom = null;
  pending.delete(chart);
  chartsByKey.delete(key);
}

// Apply the chart's configuration if it has changed. Returns whether its points must be fetched.
function readConfig(chart) {
  const json = document.getElementById(chart.element.dataset.chartData).textContent;
  if (json === chart.json) return false;
  const { points, window: rendered, ...config } = JSON.parse(json);
  const lines = JSON.stringify(config.figure.traces.map(({ metric, name, then }) => [metric, name, then]));
  const linesChanged = lines !== chart.lines;
  Object.assign(chart, config, { json, lines });
  assignColors(chart);
  scheduleDraw(chart, false);
  if (chart.period) {
    chart.points = points;
    if (standaloneZoom?.start < chart.period.start) standaloneZoom = null;
    return false;
  }
  chart.resolution ??= rendered;
  if (!linesChanged) return false;
  chart.live = chart.request = null;
  if (!points || describeRange(rendered) !== describeRange(getTimeRange())) return true;
  applyPoints(chart, points, rendered);
  return false;
}

// Points

// Apply a live frame. `whole` holds all of the server's points for the live range.
function applyLivePoints(chart, { whole, atMs }) {
  if (!whole.times.length) return;
  chart.live = whole;
  // Extend the range to the latest poll, not just to the start of its step, so that fixing the range keeps that poll.
  if (getTimeRange().range) chart.points = whole;
  advance(Math.max(whole.times.at(-1), atMs));
}

function advance(time) {
  advanceLiveRange(time);
  if (getTimeRange().range) for (const chart of listCharts()) if (!chart.period) scheduleDraw(chart, false);
}

function applyPoints(chart, points, resolution) {
  // Prefer live points that arrived during the request, because they are newer.
  chart.points = (resolution.range && chart.live) || points;
  chart.resolution = resolution;
  if (resolution.range && points.times.length) advance(points.times.at(-1));
  scheduleDraw(chart, Boolean(chart.plot));
}

// Load the charts' points for the time range. Charts with the same URL share one request.
function fetchPoints(charts) {
  const getUrl = (chart) => chart.element.parentElement.dataset.pointsUrl;
  for (const url of new Set(charts.map(getUrl).filter(Boolean))) {
    const group = charts.filter((chart) => getUrl(chart) === url);
    fetchGroup(buildRangeUrl(getRangeParams(), url), group);
  }
}

async function fetchGroup(url, charts) {
  for (const chart of charts) chart.request = url;
  const listWaiting = () => charts.filter((chart) => chart.request === url);
  let response;
  let data;
  try {
    response = await fetch(url, { headers: { Accept: "application/json" } });
    if (!response.ok) throw new Error(`${response.status}`);
    data = await response.json();
  } catch {
    const isTemporary = !response || response.status >= 500;
    const remedy = isTemporary ? "Retrying…" : "Reload the page to try again.";
    for (const chart of listWaiting()) setError(chart, `Could not load this time range. ${remedy}`);
    if (isTemporary) setTimeout(() => fetchPoints(listWaiting()), RETRY_MS);
    return;
  }
  for (const chart of listWaiting()) {
    setError(chart, "");
    applyPoints(chart, data.charts[chart.figure.key] ?? { times: [], values: {} }, data.window);
  }
}

function setError(chart, message) {
  Object.assign(chart.area.querySelector(".plot-error"), { textContent: message, hidden: !message });
}

// Drawing

async function drawWhenLoaded(isRetry = false) {
  libraryRequested = true;
  try {
    await loadPlotly();
  } catch (error) {
    for (const chart of listCharts()) setError(chart, error.message);
    setTimeout(drawWhenLoaded, RETRY_MS, true);
    return;
  }
  for (const chart of listCharts()) {
    if (isRetry) setError(chart, "");
    scheduleDraw(chart, false);
  }
}

function scheduleDraw(chart, urgent = true) {
  pending.set(chart, urgent || pending.get(chart));
  requestFrame();
}

const redrawAll = () => listCharts().forEach((chart) => scheduleDraw(chart));

function requestFrame() {
  if (pending.size && !document.hidden) animationFrame ||= requestAnimationFrame(drawPending);
}

function drawPending() {
  animationFrame = 0;
  const began = performance.now();
  for (const [chart, urgent] of pending) {
    if (chart === dragged) continue;
    if (!urgent && chart.offscreen && began - chart.drawnAt < OFFSCREEN_MS) showValues(chart);
    else if (!urgent && performance.now() - began > FRAME_BUDGET_MS) requestFrame();
    else {
      pending.delete(chart);
      // The legend doesn't wait for Plotly.
      if (globalThis.Plotly && chart.points && chart.element.clientWidth) render(chart);
      showValues(chart);
    }
  }
}

function showValues(chart) {
  chart.range = getRange(chart);
  showCursor(chart);
  const caption = chart.element.closest(".plot-card")?.querySelector("[data-chart-step]");
  if (!caption) return;
  const { range, start, end } = chart.range;
  const { says, step } = chart.resolution;
  const length = range ? "" : `${duration((end - start) / 1000)}, `;
  caption.textContent = length + (says || `one point every ${duration(step / 1000)}`);
}

function render(chart) {
  const isFirst = !chart.plot;
  chart.range = getRange(chart);
  chart.drawnAt = performance.now();
  delete chart.element.dataset.state;
  drawChart(chart);
  drawMarks(chart);
  chart.area.querySelector(".plot-reset").hidden = !(chart.period && standaloneZoom);
  chart.element.dispatchEvent(new CustomEvent("warren:drawn"));
  if (!isFirst) return;
  chart.element.on("plotly_relayout", ({ "xaxis.range[0]": start, "xaxis.range[1]": end }) => {
    if (end > start) zoom(chart, { start, end });
  });
}

// Zoom all charts to `range`, or back out if it is null.
function zoom(chart, range) {
  if (chart.period) {
    standaloneZoom = range && { start: range.start, end: Math.max(range.end, range.start + 2_000) };
    redrawAll();
  } else if (range) setFixedRange(range);
  else if (!getTimeRange().range) followLive();
}

// Events

watchTheme(redrawAll);
watchLegends(chartsByKey, scheduleDraw);
for (const name of ["pointerup", "pointercancel"]) {
  addEventListener(name, () => {
    dragged = null;
    requestFrame();
  });
}
document.addEventListener("visibilitychange", requestFrame);
document.addEventListener("warren:window", () => {
  for (const chart of listCharts()) if (getTimeRange().range && chart.live) chart.points = chart.live;
  redrawAll();
  fetchPoints(listCharts());
});
// Without a WebSocket no live points arrive, and live.js refreshes the page instead. Fetch the points too.
document.addEventListener("warren:redrawn", () => {
  for (const chart of listCharts()) chart.live = null;
  if (getTimeRange()?.range) fetchPoints(listCharts());
});
document.addEventListener("htmx:beforeSwap", () => {
  for (const chart of listCharts()) chart.focused = chart.element.parentElement.querySelector(":focus");
});
for (const name of ["htmx:afterSwap", "htmx:load", "load"]) addEventListener(name, syncCharts);
setInterval(() => {
  const range = getTimeRange();
  if (range?.range && getServerTime() - range.end > IDLE_MS) advance(getServerTime());
}, IDLE_MS / 2);
onPage((signal) => {
  // The previous page's charts may have the same keys, but show another object.
  for (const [key, chart] of chartsByKey) removeChart(key, chart);
  watchMarks(() => listCharts().forEach((chart) => scheduleDraw(chart, false)), signal);
  syncCharts();
});
warmUpWhenIdle(() => libraryRequested);
