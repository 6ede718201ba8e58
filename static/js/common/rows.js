// Keeps table rows in order without moving them under the pointer. While a row is hovered, focused or selected, the
// order is frozen and the table shows how many rows would move. If rows are added or removed, the server renders them.

import { morphChildren } from "../core/morph.js";
import { onPage } from "../core/page.js";

// The minimum time between requests for a table's rows.
const MIN_INTERVAL_MS = 1000;
const TIMEOUT_MS = 30_000;

const tables = new WeakMap();
const deferred = new Set();
onPage(() => deferred.clear());

/** Sort a table body to match the row keys in `order`, as soon as the user isn't interacting with it. */
export function setRowOrder(body, order, { swapped, signedOut }) {
  const table = tables.get(body) ?? { lastAsked: 0, asking: false, askedFor: null };
  tables.set(body, Object.assign(table, { order, swapped, signedOut }));
  syncRows(body);
}

/** Return whether a table shows the wrong rows because its request for new ones failed. */
export function hasOutdatedRows() {
  return [...document.querySelectorAll("[data-rows]")].some((body) => tables.get(body)?.isFailing);
}

/** Return whether a row is hovered, focused or checked, or contains selected text. */
export function isInteracting(body) {
  if (matchMedia("(hover: hover)").matches && body.matches(":hover")) return true;
  if (body.contains(document.activeElement)) return true;
  if (body.querySelector("input:checked, [aria-selected='true']")) return true;
  const selection = getSelection();
  return Boolean(selection && !selection.isCollapsed && body.contains(selection.anchorNode));
}

function syncRows(body) {
  const table = tables.get(body);
  if (!body.isConnected) {
    deferred.delete(body);
    return;
  }
  const rows = [...body.querySelectorAll(":scope > [data-row]")];
  const present = new Map(rows.map((row) => [row.dataset.row, row]));
  const wanted = new Set(table.order);
  const added = table.order.filter((key) => !present.has(key)).length;
  const removed = rows.filter((row) => !wanted.has(row.dataset.row)).length;
  const remaining = table.order.filter((key) => present.has(key));
  const unmoved = findLongestAscending(remaining.map((key) => rows.indexOf(present.get(key))));
  const moving = remaining.length - unmoved.size;
  if (added + removed === 0) table.isFailing = false;
  if (moving + added + removed === 0 || (moving === 0 && !body.dataset.rowsUrl)) {
    deferred.delete(body);
    showPendingMoves(body, 0);
  } else if (isInteracting(body)) {
    deferred.add(body);
    showPendingMoves(body, moving + added + removed);
  } else {
    deferred.delete(body);
    showPendingMoves(body, 0);
    if (added + removed && body.dataset.rowsUrl) fetchRows(body, table);
    else
      moveRows(
        body,
        remaining.map((key) => present.get(key)),
        unmoved,
      );
  }
}

/** Move as few rows as possible. Rows that are already in the right relative order stay in place. */
function moveRows(body, rows, unmoved) {
  let nextRow = null;
  for (let index = rows.length - 1; index >= 0; index -= 1) {
    if (!unmoved.has(index)) body.insertBefore(rows[index], nextRow);
    nextRow = rows[index];
  }
}

/** Return the indices of a longest ascending subsequence. */
function findLongestAscending(numbers) {
  const ends = [];
  const previous = new Array(numbers.length).fill(-1);
  for (const [index, number] of numbers.entries()) {
    let low = 0;
    let high = ends.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      if (numbers[ends[middle]] < number) low = middle + 1;
      else high = middle;
    }
    previous[index] = low > 0 ? ends[low - 1] : -1;
    ends[low] = index;
  }
  const indices = new Set();
  for (let index = ends.at(-1) ?? -1; index >= 0; index = previous[index]) indices.add(index);
  return indices;
}

async function fetchRows(body, table) {
  const wanted = table.order.join(" ");
  // Request each order only once. If the server rendered different rows, retrying would loop forever.
  if (table.asking || table.askedFor === wanted) return;
  const delay = table.lastAsked + MIN_INTERVAL_MS - performance.now();
  if (delay > 0) {
    setTimeout(() => syncRows(body), delay);
    return;
  }
  table.asking = true;
  table.lastAsked = performance.now();
  table.askedFor = wanted;
  try {
    const signal = AbortSignal.timeout(TIMEOUT_MS);
    const response = await fetch(body.dataset.rowsUrl, { headers: { "HX-Request": "true" }, signal });
    table.isFailing = !response.ok;
    if (response.status === 401 || response.redirected) {
      table.signedOut();
      return;
    }
    if (response.ok) swapRows(body, await response.text(), table);
    // A temporary server failure, such as during startup. The next frame triggers a retry.
    else table.askedFor = null;
  } catch {
    // A network error or timeout. The next frame triggers a retry.
    table.isFailing = true;
    table.askedFor = null;
  } finally {
    table.asking = false;
  }
  if (table.order.join(" ") !== wanted) syncRows(body);
}

function swapRows(body, html, table) {
  if (isInteracting(body)) {
    // The user started interacting during the request. Fetch the rows again afterward.
    table.askedFor = null;
    syncRows(body);
    return;
  }
  const template = document.createElement("template");
  template.innerHTML = html;
  morphChildren(body, template.content);
  window.htmx?.process(body);
  table.swapped();
}

function showPendingMoves(body, count) {
  const region = body.closest(".tw") ?? body.closest("table");
  const card = region.parentElement;
  let line = card.querySelector(":scope > [data-rows-note]");
  if (!count) {
    if (line) line.hidden = true;
    return;
  }
  if (!line) {
    line = document.createElement("div");
    line.className = "card__f";
    line.dataset.rowsNote = "";
    line.dataset.keep = "";
    line.setAttribute("role", "status");
    line.append(document.createElement("span"));
    line.firstChild.className = "t3";
    region.after(line);
  }
  line.hidden = false;
  const text = count === 1 ? "1 row would move" : `${count.toLocaleString("en-US")} rows would move`;
  if (line.firstChild.textContent !== text) line.firstChild.textContent = text;
}

let recheckTimer = 0;
function scheduleRecheck() {
  if (!deferred.size || recheckTimer) return;
  recheckTimer = setTimeout(() => {
    recheckTimer = 0;
    for (const body of [...deferred]) syncRows(body);
  }, 60);
}
for (const event of ["pointerover", "pointerout", "focusout", "change", "selectionchange"]) {
  document.addEventListener(event, scheduleRecheck, { passive: true });
}
document.documentElement.addEventListener("pointerleave", scheduleRecheck);
