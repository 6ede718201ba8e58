// The page's time range, which all of its charts share and the URL always reflects.
//
// A range is `{ start, end, range }`, in Unix milliseconds. `range` names a live range, such as "1h", and is empty for
// a fixed one. `warren:window` is dispatched on the document when the user changes the range without leaving the page.

const SHORTEST_MS = 10_000;

const getPicker = () => document.querySelector("[data-time-picker]");

// The range that the page was rendered with. If it is live, it keeps advancing while the user is zoomed in.
let rendered = readRenderedRange();
let zoomed = null;

function readRenderedRange() {
  if (!getPicker()) return null;
  const { start, end, span, range } = getPicker().dataset;
  return { start: Number(start), end: Number(end), span: Number(span), range };
}

/** Return the time range, or null if the page has no time picker. */
export const getTimeRange = () => zoomed ?? rendered;

/** Return the time range as URL parameters. */
export function getRangeParams({ start, end, range } = getTimeRange()) {
  return range ? { range } : { from: String(Math.round(start)), to: String(Math.round(end)) };
}

/** Return `href` as a URL with its time range replaced by `params`. */
export function buildRangeUrl(params, href = location.href) {
  const url = new URL(href, location.href);
  for (const name of ["range", "from", "to"]) url.searchParams.delete(name);
  for (const [name, value] of Object.entries(params)) url.searchParams.set(name, value);
  return url;
}

/** Move the end of the live range to the time of the newest data. This dispatches no event. */
export function advanceLiveRange(newest) {
  if (!rendered?.range) return;
  const end = Math.max(rendered.end, newest);
  // A new broker's charts start at the beginning of its history, until the history fills the range.
  const start = rendered.range === "all" ? rendered.start : Math.max(rendered.start, end - rendered.span);
  rendered = { ...rendered, start, end };
}

export function setFixedRange({ start, end }) {
  const fixed = { start: Math.round(start), end: Math.round(Math.max(end, start + SHORTEST_MS)), range: "" };
  const url = buildRangeUrl(getRangeParams(fixed));
  if ("reloads" in getPicker().dataset) location.assign(url);
  else show(fixed, url);
}

export function followLive() {
  // A page that was opened with a fixed range has no subscription for live points.
  if (rendered.range) show(null, buildRangeUrl({ range: rendered.range }));
  else location.assign(buildRangeUrl({ range: "1h" }));
}

function show(fixed, url) {
  zoomed = fixed;
  if (url && url.href !== location.href) history.pushState(null, "", url);
  document.dispatchEvent(new CustomEvent("warren:window"));
}

function restoreFromUrl() {
  const params = new URLSearchParams(location.search);
  if (params.has("from")) show({ start: Number(params.get("from")), end: Number(params.get("to")), range: "" });
  else if (rendered.range) show(null);
  else location.reload();
}

if (rendered) addEventListener("popstate", restoreFromUrl);
