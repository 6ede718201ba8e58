// Opens pages in place, so that the modules, Plotly and the socket stay alive. Whenever that isn't possible, the
// browser loads the page itself. Pages are never cached: Back fetches the page again.

import { endPage, getPageSignal } from "../page.js";
import { loadScripts, prepareSheets } from "../page_assets.js";
import { fetchPage, forgetPrefetchedPage } from "./fetch_page.js";
import { readPosition, restorePosition } from "./position.js";
import { swapPage } from "./swap.js";

// A progress bar appears after this long.
const SLOW_MS = 250;

const { navigation } = window;
const isSupported = Boolean(navigation?.currentEntry && document.body.dataset.context);

let pending = null;
// The history entries that the shown page can restore by itself, such as a zoomed range or a fragment.
let ownEntries = new Set();
const positionByEntry = new WeakMap();

/** Return whether the next page can open in place. Only the browser can restore a POST's response. */
export function canLeaveInPlace() {
  return isSupported && "reloadable" in document.body.dataset;
}

/** Open a URL, like `location.assign`. Returns true if another navigation canceled this one. */
export async function visit(href, { keepPosition = false } = {}) {
  const requested = new URL(href, location.href);
  const { url, show } = canLeaveInPlace() ? await load(requested) : { url: requested };
  if (!url) return true;
  if (!show) {
    loadFully(url);
    return false;
  }
  // Closing a dialog returns the focus to its button.
  closeDialogs();
  const [top, position] = [scrollY, readPosition()];
  const handle = (event) => {
    if (!keepPosition) scrollTo(0, 0);
    show(() => {
      restorePosition(keepPosition ? position : {});
      // This also sets :target.
      if (url.hash) event.scroll();
      if (keepPosition) scrollTo(0, top);
    });
  };
  positionByEntry.set(navigation.currentEntry, position);
  navigation.navigate(url, { info: { handle }, history: url.href === location.href ? "replace" : "push" });
  return false;
}

/** Show the current page again after a change, at the same scroll position. */
export const revisit = () => visit(location.href, { keepPosition: true });

function loadFully(url) {
  // Reloading keeps the scroll position, but would repeat a POST.
  if (url.href !== location.href) location.assign(url);
  else if ("reloadable" in document.body.dataset) location.reload();
  else location.replace(url.pathname + url.search);
}

function setPending(controller) {
  pending?.abort();
  pending = controller;
  const root = document.documentElement;
  root.toggleAttribute("data-navigating", Boolean(controller));
  if (controller) setTimeout(() => controller.signal.aborted || (root.dataset.navigating = "slow"), SLOW_MS);
}

/** Return the final `url`, and `show` if the page can be shown in place. Both are missing if the user moved on. */
async function load(requested) {
  setPending(new AbortController());
  const { signal } = pending;
  try {
    const { url, page } = await fetchPage(requested, signal);
    const [applySheets] = page ? await Promise.all([prepareSheets(page), loadScripts(page)]) : [];
    signal.throwIfAborted();
    const show = (position) => {
      setPending(null);
      resetOwnEntries();
      swapPage(page, () => {
        applySheets();
        position();
      });
    };
    return { url, show: page && show };
  } catch (error) {
    if (signal.aborted) return {};
    console.warn("Could not open the page in place.", error);
    return { url: requested };
  }
}

function closeDialogs() {
  for (const dialog of document.querySelectorAll("dialog[open]")) dialog.close();
}

function resetOwnEntries() {
  ownEntries = new Set([navigation.currentEntry.key]);
}

/** Show the page that Back or Forward has led to. The browser then restores the scroll position. */
async function showCurrentEntry() {
  // Only a full load sets :target without scrolling to it.
  const isInPlace = !location.hash && "reloadable" in document.body.dataset;
  const { url, show } = isInPlace ? await load(new URL(location.href)) : { url: new URL(location.href) };
  if (!url) return;
  if (url.href !== location.href) location.replace(url);
  else if (show) show(() => restorePosition(positionByEntry.get(navigation.currentEntry)));
  else loadFully(url);
}

function handleTraversal(event) {
  // htmx would reload the page.
  window.onpopstate = null;
  if (ownEntries.has(event.destination.key)) return;
  if (!getPageSignal().aborted) positionByEntry.set(navigation.currentEntry, readPosition());
  // The URL changes at once, so the page that is still shown must not refresh itself from that URL.
  endPage();
  closeDialogs();
  document.getElementById("main").inert = true;
  ownEntries.clear();
  event.intercept({ focusReset: "manual", handler: showCurrentEntry });
}

function handleNavigation(event) {
  const { info, navigationType, destination } = event;
  if (info?.handle) {
    event.intercept({ focusReset: "manual", scroll: "manual", handler: async () => info.handle(event) });
  } else if (!destination.sameDocument) {
    if (event.downloadRequest === null) setPending(null);
  } else if (navigationType === "traverse") {
    setPending(null);
    handleTraversal(event);
  }
}

if (isSupported) {
  resetOwnEntries();
  navigation.addEventListener("navigate", handleNavigation);
  navigation.addEventListener("currententrychange", ({ navigationType }) => {
    if (navigationType === "push") ownEntries.add(navigation.currentEntry.key);
  });
  // A filter has changed the page, so earlier entries need their own content again.
  for (const name of ["htmx:pushedIntoHistory", "htmx:replacedInHistory"]) addEventListener(name, resetOwnEntries);
  // The browser can restore a document whose page had already ended.
  addEventListener("pageshow", () => getPageSignal().aborted && location.reload());
  // A page that was fetched before a change would be outdated.
  addEventListener("submit", forgetPrefetchedPage, true);
}
