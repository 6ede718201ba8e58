// Inserts the server-rendered cells of live frames (dashboard/core/cell_markup.py) into the page, and updates the
// displayed ages every second.

import { duration } from "../../core/duration.js";
import { morph } from "../../core/morph.js";

export { duration };

// How far the server's clock is ahead of the browser's. Ages are based on server time.
let clockOffsetMs = 0;

/** Synchronize with the server's clock. `nowMs` is the server time in Unix milliseconds. */
export function setClock(nowMs) {
  clockOffsetMs = nowMs - Date.now();
}

export const getServerTime = () => Date.now() + clockOffsetMs;

/** Update each element from `cells`, which maps `data-live` keys to HTML. */
export function show(elements, cells) {
  const template = document.createElement("template");
  template.innerHTML = elements.map((element) => cells.get(element.dataset.live)).join("");
  const fresh = [...template.content.children];
  for (const [index, element] of elements.entries()) {
    updateAges(fresh[index]);
    morph(element, fresh[index]);
  }
}

/** Format the time elapsed since `sinceMs` (Unix milliseconds), using the server's clock. */
export function formatAge(sinceMs) {
  return duration((Date.now() + clockOffsetMs - sinceMs) / 1000);
}

function updateAges(root) {
  for (const time of root.querySelectorAll("time[data-since]")) {
    const text = formatAge(Number(time.dataset.since));
    if (time.textContent !== text) time.textContent = text;
  }
}

setInterval(() => {
  if (!document.hidden) updateAges(document);
}, 1000);
document.addEventListener("visibilitychange", () => {
  if (!document.hidden) updateAges(document);
});
