// Opens links and GET forms in place, and prefetches a page while the pointer rests on its link.

import { basePath } from "../base_path.js";
import { carryRange } from "../carried_range.js";
import { getPageSignal } from "../page.js";
import { prefetchPage } from "./fetch_page.js";
import { canLeaveInPlace, visit } from "./visit.js";

// A pointer that only crosses a link doesn't stay this long.
const HOVER_MS = 65;
// The server has the same limit: see `allow_prefetch` in dashboard/core/in_place.py.
const PREFETCHED_PATH = /^\/brokers\/\d+\/queue$/;

let hoverTimer = 0;

const isWarren = (url) => url.href.startsWith(`${location.origin}${basePath}/`);
const hasModifier = (event) => event.ctrlKey || event.metaKey || event.shiftKey || event.altKey || event.button > 0;

/** Return the URL of the link that an event is on, or null if the browser has to handle the link. */
function findPageUrl(event) {
  const href = event.target.closest?.("a[href]:not([download], [target])")?.getAttribute("href");
  if (href === undefined || hasModifier(event) || !URL.canParse(href, location.href)) return null;
  const url = new URL(href, location.href);
  const isFragment = href.includes("#") && url.pathname === location.pathname && url.search === location.search;
  return isWarren(url) && !isFragment ? url : null;
}

function prefetchAfter(delayMs, event) {
  clearTimeout(hoverTimer);
  const url = findPageUrl(event);
  // A touch may be the start of scrolling.
  if (!url || event.pointerType === "touch" || !PREFETCHED_PATH.test(url.pathname.slice(basePath.length))) return;
  const signal = getPageSignal();
  hoverTimer = setTimeout(() => {
    if (canLeaveInPlace()) prefetchPage(new URL(carryRange(url.href), url), signal);
  }, delayMs);
}

// On the window, so that the listeners on the document can handle the event first.
addEventListener("click", (event) => {
  clearTimeout(hoverTimer);
  const url = !event.defaultPrevented && findPageUrl(event);
  if (!url || !canLeaveInPlace()) return;
  event.preventDefault();
  visit(url);
});

addEventListener("submit", (event) => {
  const { target: form, submitter } = event;
  // A field named "action" or "method" hides the form's property of that name.
  const readAttribute = (name) => submitter?.getAttribute(`form${name}`) ?? form.getAttribute(name) ?? "";
  const url = new URL(readAttribute("action"), location.href);
  const isGet = ["", "get"].includes(readAttribute("method").toLowerCase());
  if (event.defaultPrevented || !isGet || readAttribute("target") || !isWarren(url) || !canLeaveInPlace()) return;
  event.preventDefault();
  url.search = new URLSearchParams(new FormData(form, submitter));
  visit(url);
});

// Unlike pointerover, pointermove doesn't fire if a new page or row appears under a resting pointer.
let hovered = null;
addEventListener("pointermove", (event) => {
  const href = event.target.closest?.("a[href]")?.getAttribute("href");
  if (href !== hovered) prefetchAfter(HOVER_MS, event);
  hovered = href;
});
addEventListener("pointerdown", (event) => prefetchAfter(0, event));
