// The strip along a chart's time axis. Events, alerts and gaps have a flag with their details, and periods also have a
// bar. A flag draws lines across the plot only while it is hovered or focused.

import { formatChartTime } from "./time.js";
import { findGaps, toPercent } from "./values.js";
import { duration } from "../core/duration.js";
import { waitForPaint } from "../core/page.js";

const MARKS_ID = "chart-marks";
const SVG = "http://www.w3.org/2000/svg";
// Markers that are closer than this share one flag.
const NEAR_PX = 25;
// A label needs this much space. On a narrower chart, only alerts and deploys have one.
const LABELED_CHART_PX = 560;
const LABEL_PX = 76;
const BADGE_PX = 24;
// The label of an alert or a deploy may take this much space from its neighbors.
const NAMED_PX = 150;
const [ALERT, DEPLOY, OTHER] = [0, 1, 2];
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

/** Call `onChange` when the markers change, until the page's `signal` aborts. */
export function watchMarks(onChange, signal) {
  [fetched, cachedJson, marks] = [null, "", []];
  const element = document.getElementById(MARKS_ID);
  if (element) new MutationObserver(onChange).observe(element, TEXT_CHANGES);
  const deferred = document.getElementById("deferred-marks");
  if (deferred) fetchMarksOnChange(deferred, onChange, signal);
}

/** Fetch the markers now, and whenever a live update writes another version into `element`. */
function fetchMarksOnChange(element, onChange, signal) {
  const url = new URL(element.dataset.url, location.href);
  url.searchParams.set("part", "markers");
  let pending = waitForPaint();
  let retry = 0;

  async function load() {
    clearTimeout(retry);
    if (fetched?.version === element.textContent) return;
    const response = await fetch(url, { signal });
    if (!response.ok) throw new Error(`HTTP ${response.status}`);
    fetched = await response.json();
    onChange();
  }

  function enqueue() {
    pending = pending.then(load).catch((error) => {
      if (signal.aborted) return;
      console.warn("Could not load the chart markers.", error);
      retry = setTimeout(enqueue, RETRY_MS);
    });
  }

  new MutationObserver(enqueue).observe(element, TEXT_CHANGES);
  // Without a WebSocket, there are only page refreshes.
  document.addEventListener("htmx:load", (event) => event.target.id === "main" && enqueue(), { signal });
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
  allotLabelSpace(flags, width);
  resizeLayer(area.querySelector(".plot-marks"), flags.length, createFlag).forEach((flag, index) => {
    const [button, lines] = flag.children;
    const { x, marks: shared, space, isFlipped } = flags[index];
    button.toggleAttribute("data-flipped", isFlipped);
    button.style.left = `${(100 * x) / width}%`;
    button.style.maxWidth = `${space}px`;
    // The label of a gap must not reach below the data that follows it.
    const gapWidth = shared[0].kind === "gap" ? (toPercent(range, shared[0].end) / 100) * width - x : Infinity;
    const isMinor = plot.width < LABELED_CHART_PX && rank(shared[0]) === OTHER;
    button.lastElementChild.hidden = isMinor || Math.min(space, gapWidth) < LABEL_PX;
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
export function resizeLayer(layer, count, create) {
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

function rank(mark) {
  if (mark.kind === "incident") return ALERT;
  return ["deploy", "rollback"].includes(mark.icon) ? DEPLOY : OTHER;
}

// A flag's first marker is the most important. Lesser events just after an alert or a deploy join its flag.
function groupMarks(visible, range, width) {
  const flags = [];
  for (const mark of visible.sort((a, b) => a.at - b.at)) {
    const x = (toPercent(range, mark.at) / 100) * width;
    const last = flags.at(-1);
    const reach = last && rank(mark) === OTHER && rank(last.marks[0]) !== OTHER ? LABEL_PX : NEAR_PX;
    if (!last || x - last.x >= reach) flags.push({ x, marks: [mark] });
    else if (rank(mark) < rank(last.marks[0])) last.marks.unshift(mark);
    else last.marks.push(mark);
  }
  for (const flag of flags) flag.marks.sort((a, b) => rank(a) - rank(b) || a.at - b.at);
  return flags;
}

// A label extends to the next flag. That of an alert or a deploy flips to the left if there is more space there.
function allotLabelSpace(flags, width) {
  flags.forEach((flag, index) => {
    const previous = flags[index - 1];
    const isPreviousNamed = previous && !previous.isFlipped && rank(previous.marks[0]) !== OTHER;
    const after = (flags[index + 1]?.x ?? width + BADGE_PX) - flag.x;
    const before = flag.x - (previous?.x ?? -BADGE_PX) - (isPreviousNamed ? NAMED_PX - BADGE_PX : 0);
    flag.isFlipped = rank(flag.marks[0]) !== OTHER && after < NAMED_PX && before > after;
    flag.space = flag.isFlipped ? Math.min(before, 2 * NAMED_PX) : after;
    if (flag.isFlipped && previous && !previous.isFlipped) previous.space -= flag.space - BADGE_PX;
  });
}

function fillFlag(button, shared) {
  const more = shared.length > MAX_LISTED ? [`and ${shared.length - MAX_LISTED} more`] : [];
  const tip = [...shared.slice(0, MAX_LISTED).map((mark) => mark.says), ...more].join("\n");
  if (button.dataset.tip === tip) return;
  const [badge, label] = button.children;
  const single = shared.length === 1;
  button.dataset.tip = tip;
  button.dataset.kind = shared[0].kind;
  badge.replaceChildren(single ? createIcon(shared[0].icon) : shared.length > 9 ? "9+" : String(shared.length));
  const [first, ...others] = new Set(shared.map((mark) => mark.label));
  label.textContent = [shared[0].summary ? `${first}: ${shared[0].summary}` : first, ...others].join(" · ");
  // Voice control finds a button by its visible text.
  const visible = button.textContent.trim();
  button.setAttribute("aria-label", tip.includes(visible) ? tip : `${visible}: ${tip}`);
}

function createFlag() {
  const button = document.createElement("button");
  button.type = "button";
  button.className = "plot-mark";
  button.append(document.createElement("span"), " ", document.createElement("span"));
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
