// Keeps table rows in order without moving them under the pointer. While a row is hovered, focused or selected, the
// order is frozen and the table shows how many rows would move. If a list gains or loses rows, the page refreshes.

import { onPage } from "../core/page.js";

const tables = new WeakMap();
const deferred = new Set();
onPage(() => deferred.clear());

/**
 * Sort a table body to match the row keys in `order`, as soon as the user isn't interacting with it. `wantRows` is
 * called with a version of the rows that the server has to render, or with "" if there is none.
 */
export function setRowOrder(body, order, wantRows) {
  tables.set(body, { order, wantRows });
  syncRows(body);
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
    table.wantRows("");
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
  // The rows of any other table are part of its page's shape.
  const hasOtherRows = added + removed > 0 && "rowsVary" in body.dataset;
  const isDeferred = (moving > 0 || hasOtherRows) && isInteracting(body);
  showPendingMoves(body, isDeferred ? moving + added + removed : 0);
  table.wantRows(hasOtherRows && !isDeferred ? table.order.join(" ") || "none" : "");
  if (isDeferred) {
    deferred.add(body);
    return;
  }
  deferred.delete(body);
  if (hasOtherRows) return;
  const sorted = remaining.map((key) => present.get(key));
  moveRows(body, sorted, unmoved);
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
