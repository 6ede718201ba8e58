// The strip along a chart's time axis. Events, alerts and gaps have a flag with their details, and periods also have a
// bar. A flag draws lines across the plot only while it is hovered or focused.

import { formatChartTime } from "./time.js";
import { findGaps, toPercent } from "./values.js";
import { duration } from "../core/duration.js";

const MARKS_ID = "chart-marks";
const SVG = "http://www.w3.org/2000/svg";
// Markers that are closer than this share one flag.
const NEAR_PX = 25;
// A flag has a label if the chart is this wide, and the next flag is this far away.
const LABELED_CHART_PX = 560;
const LABEL_PX = 76;
// A shared flag's tooltip lists this many events.
const MAX_LISTED = 6;
const RETRY_MS = 10_000;
const TEXT_CHANGES = { childList: true, characterData: true, subtree: true };

let cachedJson = "";
let marks = [];
let fetched = null;

/** Return the page's markers, in the format of `Event.marker` in dashboard/timeline/queries/event.py. */
function marksOfPage() {
  if (fetched) return fetched.markers;
  const json = document.getElementById(MARKS_ID)?.textContent ?? "[]";
  if (json !== cachedJson) {
    cachedJson = json;
    marks = JSON.parse(json);
  }
  return marks;
}

function listMarks(chart) {
  const all = chart.marks ?? marksOfPage();
  return chart.markIndexes?.map((index) => all[index]) ?? all;
}

/** Call `onChange` when the markers change. */
export function watchMarks(onChange) {
  const element = document.getElementById(MARKS_ID);
  if (element) new MutationObserver(onChange).observe(element, TEXT_CHANGES);
  const deferred = document.getElementById("deferred-marks");
  if (deferred) fetchMarksOnChange(deferred, onChange);
}

/** Fetch the markers now, and whenever a live update writes another version into `element`. */
function fetchMarksOnChange(element, onChange) {
  const url = new URL(element.dataset.url, location.href);
  url.searchParams.set("part", "markers");
  let pending = Promise.resolve();
  let retry = 0;

  async function load() {
    clearTimeout(retry);
    if (fetched?.version === element.textContent) return;
    const response = await fetch(url);
    if (!response.ok) throw new Error(`HTTP ${response.status}`);
    fetched = await response.json();
    onChange();
  }

  function enqueue() {
    pending = pending.then(load).catch((error) => {
      console.warn("Could not load the chart markers.", error);
      retry = setTimeout(enqueue, RETRY_MS);
    });
  }

  new MutationObserver(enqueue).observe(element, TEXT_CHANGES);
  // Without a WebSocket, there are only page refreshes.
  document.addEventListener("htmx:load", (event) => event.target.id === "main" && enqueue());
  enqueue();
}

export function drawMarks(chart) {
  const { area, plot, range } = chart;
  chart.gaps = chart.figure.traces.length ? findGaps(chart) : [];
  const visible = [...chart.gaps.map((gap) => describeGap(chart, gap)), ...listMarks(chart)]
    .map((mark) => ({ ...mark, end: mark.lasts ? Infinity : (mark.end ?? mark.at) }))
    .filter((mark) => mark.at <= range.end && mark.end >= range.start);
  const periods = visible.filter((mark) => mark.end > mark.at);
  drawSpans(area.querySelector(".plot-periods"), periods, range);
  const width = plot.width - plot.left - plot.right;
  const flags = groupMarks(visible, range, width);
  resizeLayer(area.querySelector(".plot-marks"), flags.length, createFlag).forEach((flag, index) => {
    const [button, lines] = flag.children;
    const { x, marks: shared } = flags[index];
    const space = (flags[index + 1]?.x ?? width + 24) - x;
    button.style.left = `${(100 * x) / width}%`;
    button.style.maxWidth = `${space}px`;
    // The label of a gap must not reach below the data that follows it.
    const gapWidth = shared[0].kind === "gap" ? (toPercent(range, shared[0].end) / 100) * width - x : Infinity;
    button.lastElementChild.hidden = plot.width < LABELED_CHART_PX || Math.min(space, gapWidth) < LABEL_PX;
    fillFlag(button, shared);
    drawSpans(lines, shared.slice(0, MAX_LISTED), range);
  });
}

function describeGap(chart, { at, end }) {
  const times = `${formatChartTime(chart, at)} to ${formatChartTime(chart, end)}`;
  const says = `No data for ${duration((end - at) / 1000)}\n${times}`;
  return { at, end, kind: "gap", icon: "pause", label: "No data", says };
}

// Elements are reused, so that a redraw keeps the focus and an open tooltip.
function resizeLayer(layer, count, create) {
  while (layer.children.length > count) layer.lastElementChild.remove();
  while (layer.children.length < count) layer.append(create());
  return [...layer.children];
}

function drawSpans(layer, spans, range) {
  resizeLayer(layer, spans.length, () => document.createElement("div")).forEach((element, index) => {
    const { at, end, kind } = spans[index];
    element.dataset.kind = kind;
    element.style.left = `${toPercent(range, at)}%`;
    element.style.right = `${100 - toPercent(range, end)}%`;
  });
}

function groupMarks(visible, range, width) {
  const flags = [];
  for (const mark of visible.sort((a, b) => a.at - b.at)) {
    const x = (toPercent(range, mark.at) / 100) * width;
    const last = flags.at(-1);
    if (last && x - last.x < NEAR_PX) last.marks.push(mark);
    else flags.push({ x, marks: [mark] });
  }
  return flags;
}

function fillFlag(button, shared) {
  const more = shared.length > MAX_LISTED ? [`and ${shared.length - MAX_LISTED} more`] : [];
  const tip = [...shared.slice(0, MAX_LISTED).map((mark) => mark.says), ...more].join("\n");
  if (button.dataset.tip === tip) return;
  const [badge, label] = button.children;
  const single = shared.length === 1;
  button.dataset.tip = tip;
  button.dataset.kind = shared.some((mark) => mark.kind === "incident") ? "incident" : shared[0].kind;
  button.setAttribute("aria-label", tip);
  badge.replaceChildren(single ? createIcon(shared[0].icon) : shared.length > 9 ? "9+" : String(shared.length));
  const [first, ...others] = new Set(shared.map((mark) => mark.label));
  label.textContent = [shared[0].summary ? `${first}: ${shared[0].summary}` : first, ...others].join(" · ");
}

function createFlag() {
  const button = document.createElement("button");
  button.type = "button";
  button.className = "plot-mark";
  button.append(document.createElement("span"), document.createElement("span"));
  // Safari doesn't focus a button that is tapped.
  button.addEventListener("click", () => button.focus());
  const flag = document.createElement("div");
  flag.append(button, Object.assign(document.createElement("div"), { className: "plot-mark-lines" }));
  return flag;
}

function createIcon(name) {
  const icon = document.createElementNS(SVG, "svg");
  icon.setAttribute("class", "ic");
  icon.appendChild(document.createElementNS(SVG, "use")).setAttribute("href", `#i-${name}`);
  return icon;
}
