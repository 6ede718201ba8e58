// Fetches the page again and merges the differences: when its shape (the set of notes and warnings) or the rows of a
// list change, when a poll's response has the event `warren:refresh` (see dashboard/core/in_place.py), or at the
// interval in `<main data-refresh-every="SECONDS">`.

import { isPageInUse } from "./edited_forms.js";
import { merge } from "./merge.js";
import { visit } from "./navigation/visit.js";
import { getPageSignal } from "./page.js";
import { addSheets, loadScripts } from "./page_assets.js";
import { isInteracting } from "../common/rows.js";

// Throttles refreshes of a page whose shape changes constantly.
const MIN_INTERVAL_MS = 2000;
// Extra delay while the user is interacting with a table.
const INTERACTION_DELAY_MS = 8000;
// Extra delay after a server error.
const ERROR_DELAY_MS = 3000;
// The page counts as outdated if a refresh takes longer than this.
const SLOW_MS = 15_000;
const TIMEOUT_MS = 60_000;
const EVENT = "warren:refresh";
const GONE_STATUSES = [403, 404];

// The IDs of the parts that are live even if the rest of their page isn't.
const FRAME_PARTS = ["late", "queue-badges"];
const FRAME_SELECTORS = FRAME_PARTS.map((id) => `#${id}`);
// A refresh would discard the response to a POST.
const PERIODIC = "#main[data-refresh-every]:not([data-posted])";

/** Return whether the page's own content updates by itself. */
export function isPageLive() {
  return Boolean(document.querySelector(`[data-topic]:not(${FRAME_SELECTORS}), ${PERIODIC}`));
}

const isStaticPage = () => !isPageLive() && !document.querySelector("#main[data-posted]");

function canReload() {
  return document.querySelector("[data-reloadable] #main[data-topic]") && !isPageInUse();
}

/**
 * Return four functions, which end with the current page. `after` is called after each refresh.
 *   wantShape(element, shape)  schedules a refresh if a subscribed element has a different shape
 *   want(key, version)         schedules one refresh for each version of a part. An empty version cancels it.
 *   fetchNow()                 refreshes immediately, and returns whether the request succeeded
 *   isBehind()                 returns whether a necessary refresh is failing or overdue
 */
export function createPageRefresher({ after, signedOut }) {
  const pageSignal = getPageSignal();
  const intervalS = Number(document.querySelector(PERIODIC)?.dataset.refreshEvery);
  // Wanted and already requested versions, by key. Requesting the same version again could loop forever.
  const wanted = new Map();
  let requested = new Map();
  let lastRequestAt = -Infinity;
  let inFlight = false;
  let isFailing = false;
  let timer = 0;

  function wantShape(element, shape) {
    // A page that was rendered without a shape adopts the first one it receives.
    if (shape && !element.dataset.shape) element.dataset.shape = shape;
    want(element.id, element.dataset.shape === shape ? "" : shape);
  }

  function want(key, version) {
    if (!version) {
      wanted.delete(key);
      requested.delete(key);
      if (!wanted.size && !intervalS) isFailing = false;
      return;
    }
    wanted.set(key, version);
    if (requested.get(key) !== version) scheduleRefresh();
  }

  function scheduleRefresh() {
    if (inFlight || timer) return;
    timer = setTimeout(refresh, Math.max(0, lastRequestAt + MIN_INTERVAL_MS - performance.now()));
  }

  async function refresh() {
    timer = 0;
    // A hidden tab receives the full state when it becomes visible, which calls want() again.
    if (document.hidden || !wanted.size || pageSignal.aborted) return;
    inFlight = true;
    lastRequestAt = performance.now();
    requested = new Map(wanted);
    // The poll repeats the event for as long as it is on the page.
    wanted.delete(EVENT);
    isFailing = !(await fetchNow());
    inFlight = false;
    if ([...wanted].some(([key, version]) => requested.get(key) !== version)) scheduleRefresh();
  }

  async function fetchNow() {
    try {
      const headers = { Accept: "text/html", "Warren-Refresh": "1" };
      const query = location.search;
      const signal = AbortSignal.timeout(TIMEOUT_MS);
      const response = await fetch(location.href, { headers, signal, cache: "no-store" });
      const html = await response.text();
      if (pageSignal.aborted) return false;
      const hasMoved = response.redirected && new URL(response.url).pathname !== location.pathname;
      // No subscription reports that the object of such a page is gone.
      const isGone = GONE_STATUSES.includes(response.status) && (requested.has(EVENT) || isStaticPage());
      if (isGone || (requested.has(EVENT) && hasMoved)) {
        if (!isPageInUse()) visit(response.url);
      } else if (hasMoved) signedOut();
      // The user changed a filter in the meantime, so this response is outdated.
      else if (location.search !== query) requested.clear();
      else if (response.ok) patchPage(html);
      else if (response.status >= 500) {
        // Retry after a temporary failure, such as during startup. The WebSocket reports objects that were deleted.
        requested.clear();
        lastRequestAt += ERROR_DELAY_MS;
      }
      return response.ok;
    } catch {
      // Network error. The WebSocket reconnects, and its next full state calls want() again.
      requested.clear();
      return false;
    }
  }

  function patchPage(html) {
    const fresh = new DOMParser().parseFromString(html, "text/html");
    const isSameContext = fresh.body.dataset.context === document.body.dataset.context;
    // Charts that appear on an empty page need its time range, which is read when the page loads.
    const hasNewRange = fresh.getElementById("time-config") && !document.getElementById("time-config");
    // Nobody clicks on a wall display, so this is how it gets the styles and scripts of an upgrade.
    if ((!isSameContext || hasNewRange) && canReload()) {
      location.reload();
      return;
    }
    let skipped = false;
    const shouldSkip = (element) => {
      if (!element.matches("[data-rows]") || !isInteracting(element)) return false;
      skipped = true;
      return true;
    };
    // A GET doesn't return what a POST did, such as peeked messages or a new password.
    const isOnlyFrame =
      document.querySelector("#main[data-posted]") && [...requested.keys()].every((key) => FRAME_PARTS.includes(key));
    const readWarning = () => document.getElementById("late")?.dataset.shape;
    const warning = readWarning();
    for (const selector of [".side", ".foot", "#scope-brokers", ...(isOnlyFrame ? FRAME_SELECTORS : ["#main"])]) {
      const old = document.querySelector(selector);
      const updated = fresh.querySelector(selector);
      // Keep the connection indicator, which is set by live.js and not rendered by the server.
      updated?.querySelector("#live-state")?.replaceWith(old.querySelector("#live-state")?.cloneNode(true) ?? "");
      if (old && updated) merge(old, updated, shouldSkip);
    }
    // A part with `data-keep` that shows the broker's state loads again on this event.
    if (readWarning() !== warning) document.dispatchEvent(new Event("warren:broker-state"));
    if (skipped) {
      // A table was skipped because the user is interacting with it, so the page doesn't have the wanted shape yet.
      for (const element of document.querySelectorAll("[data-shape]")) element.dataset.shape = "held";
      requested.clear();
      lastRequestAt += INTERACTION_DELAY_MS;
    }
    // New content may need other styles and scripts.
    if (isSameContext) Promise.all([addSheets(fresh), loadScripts(fresh)]).catch(console.warn);
    after();
  }

  function isBehind() {
    return isFailing || (inFlight && performance.now() - lastRequestAt > SLOW_MS);
  }

  document.addEventListener(EVENT, () => want(EVENT, performance.now()), { signal: pageSignal });
  if (intervalS) {
    const interval = setInterval(() => want(EVENT, performance.now()), intervalS * 1000);
    pageSignal.addEventListener("abort", () => clearInterval(interval));
  }

  return { wantShape, want, fetchNow, isBehind };
}
