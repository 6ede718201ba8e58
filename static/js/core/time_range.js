// The page's time range, which all of its charts share and the URL always reflects.
//
// A range is `{ start, end, range }`, in Unix milliseconds. `range` names a live range, such as "1h", and is empty for
// a fixed one. `warren:window` is dispatched on the document when the user changes the range without leaving the page.

import { revisit, visit } from "./navigation/visit.js";
import { onPage } from "./page.js";
import { readTabValue, saveTabValue } from "./tab_storage.js";

export const RANGE_PARAMS = ["range", "from", "to"];
const SHORTEST_MS = 10_000;
const LONGEST_MS = 400 * 86_400_000;
const LAST_LIVE_KEY = "last-live-range";

let config;
let clockOffset;
let renderedQuery;
let shownQuery;
// The range that the page was rendered with. If it is live, it keeps advancing while the user is zoomed in.
let rendered;
let zoomed;

/** Return the time range, or null if the page has no time picker. */
export const getTimeRange = () => zoomed ?? rendered;

/** Return the server's time, because the browser's clock may be wrong. */
export const getNow = () => Math.max(Date.now() + clockOffset, rendered.range ? rendered.end : 0);

/** Return the time range as URL parameters. */
export function getRangeParams({ start, end, range } = getTimeRange()) {
  return range ? { range } : { from: String(Math.round(start)), to: String(Math.round(end)) };
}

/** Like getRangeParams, but empty if the page shows its default range. */
export const getChosenParams = () => (zoomed ? getRangeParams(zoomed) : config.params);

/** Return only the time range of any URL parameters, as a query string that can be compared. */
export function getRangeQuery(params) {
  const all = new URLSearchParams(params);
  return String(new URLSearchParams(RANGE_PARAMS.filter((name) => all.has(name)).map((name) => [name, all.get(name)])));
}

/** Return `href`, or else the page's own URL, with its time range replaced by `params`. */
export function buildRangeUrl(params, href) {
  const url = new URL(href ?? location.pathname + location.search, location.href);
  for (const name of href ? RANGE_PARAMS : config.replaces) url.searchParams.delete(name);
  for (const [name, value] of new URLSearchParams(params)) url.searchParams.set(name, value);
  return url;
}

/** Move the end of the live range to the time of the newest data. This dispatches no event. */
export function advanceLiveRange(newest) {
  if (!rendered?.range) return;
  const end = Math.max(rendered.end, newest);
  // A new broker's charts start at the beginning of its history, until the history fills the range.
  const start = rendered.span ? Math.max(rendered.start, end - rendered.span) : rendered.start;
  rendered = { ...rendered, start, end };
}

/** Show a fixed range, within the limits of `build_fixed_window` on the server. */
export function setFixedRange({ start, end }) {
  const until = Math.round(Math.min(Math.max(end, start + SHORTEST_MS), getNow()));
  const from = Math.round(Math.max(Math.min(start, until - SHORTEST_MS), until - LONGEST_MS));
  const fixed = { start: from, end: until, range: "" };
  const url = buildRangeUrl(getRangeParams(fixed));
  if (config.reloads) visit(url);
  else show(fixed, url);
}

/** Return to the live range that this tab showed last. */
export function followLive() {
  if (rendered.range) show(null, buildRangeUrl(config.params));
  // A page that was opened with a fixed range has no subscription for live points.
  else visit(buildRangeUrl(readTabValue(LAST_LIVE_KEY)));
}

function show(fixed, url) {
  zoomed = fixed;
  if (url && url.href !== location.href) history.pushState({ zoomed }, "", url);
  shownQuery = getRangeQuery(location.search);
  document.dispatchEvent(new CustomEvent("warren:window"));
}

function restoreFromHistory({ state }) {
  const query = getRangeQuery(location.search);
  if (query === shownQuery) return;
  if (query === renderedQuery) show(null);
  else if (state?.zoomed) show(state.zoomed);
  else revisit();
}

onPage((signal) => {
  config = JSON.parse(document.getElementById("time-config")?.textContent ?? "null");
  rendered = zoomed = null;
  if (!config) return;
  clockOffset = config.now - Date.now();
  renderedQuery = shownQuery = getRangeQuery(location.search);
  rendered = { start: config.start, end: config.end, span: config.span, range: config.range };
  addEventListener("popstate", restoreFromHistory, { signal });
  if (config.range) saveTabValue(LAST_LIVE_KEY, getRangeQuery(config.params));
});
