// Fetches the page again when its shape (the set of rows, notes and warnings) changes, and merges the differences.

import { hasEditedForm } from "./edited_forms.js";
import { morph } from "./morph.js";
import { getPageSignal } from "./page.js";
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

function canReload() {
  const isLivePage = document.querySelector("[data-reloadable] #main[data-topic]");
  return isLivePage && !hasEditedForm() && !document.querySelector("dialog[open]");
}

/**
 * Return three functions. `want(element, shape)` schedules a refresh if a subscribed element has a different shape.
 * `fetchNow()` refreshes immediately and returns whether the request succeeded. `after` is called after each refresh.
 * `isBehind()` returns whether a necessary refresh is failing or overdue. They end with the current page.
 */
export function createPageRefresher({ after, signedOut }) {
  const pageSignal = getPageSignal();
  // Wanted and already requested shapes, by element ID. Requesting the same shape again could loop forever.
  const wanted = new Map();
  let requested = new Map();
  let lastRequestAt = -Infinity;
  let inFlight = false;
  let isFailing = false;
  let timer = 0;

  function want(element, shape) {
    // A page that was rendered without a shape adopts the first one it receives.
    if (shape && !element.dataset.shape) element.dataset.shape = shape;
    if (!shape || element.dataset.shape === shape) {
      wanted.delete(element.id);
      if (!wanted.size) isFailing = false;
      return;
    }
    wanted.set(element.id, shape);
    if (requested.get(element.id) !== shape) scheduleRefresh();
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
    isFailing = !(await fetchNow());
    inFlight = false;
    if ([...wanted].some(([id, shape]) => requested.get(id) !== shape)) scheduleRefresh();
  }

  async function fetchNow() {
    try {
      const headers = { Accept: "text/html", "Warren-Refresh": "1" };
      const query = location.search;
      const signal = AbortSignal.timeout(TIMEOUT_MS);
      const response = await fetch(location.href, { headers, signal, cache: "no-store" });
      const html = await response.text();
      if (pageSignal.aborted) return false;
      if (response.redirected && new URL(response.url).pathname !== location.pathname) signedOut();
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
    // Nobody clicks on a wall display, so this is how it gets the styles and scripts of an upgrade.
    if (fresh.body.dataset.context !== document.body.dataset.context && canReload()) {
      location.reload();
      return;
    }
    let skipped = false;
    const shouldSkip = (element) => {
      if (!element.matches("[data-rows]") || !isInteracting(element)) return false;
      skipped = true;
      return true;
    };
    for (const selector of [".side", "#main", ".foot"]) {
      const old = document.querySelector(selector);
      const updated = fresh.querySelector(selector);
      // Keep the connection indicator, which is set by live.js and not rendered by the server.
      updated?.querySelector("#live-state")?.replaceWith(old.querySelector("#live-state")?.cloneNode(true) ?? "");
      if (old && updated) morph(old, updated, shouldSkip);
    }
    if (skipped) {
      // A table was skipped because the user is interacting with it, so the page doesn't have the wanted shape yet.
      for (const element of document.querySelectorAll("[data-shape]")) element.dataset.shape = "held";
      requested.clear();
      lastRequestAt += INTERACTION_DELAY_MS;
    }
    const main = document.getElementById("main");
    window.htmx?.process(main);
    // Fire the same event as an htmx swap, so that confirm.js disables destructive buttons until the name is typed.
    main.dispatchEvent(new CustomEvent("htmx:load", { bubbles: true }));
    after();
  }

  function isBehind() {
    return isFailing || (inFlight && performance.now() - lastRequestAt > SLOW_MS);
  }

  return { want, fetchNow, isBehind };
}
