// Keyboard shortcuts; templates/shell/keys.html lists them. Single keys are ignored in fields and open dialogs.

import { openPalette } from "./palette.js";
import { toggleTheme } from "./theme.js";

const GO_TIMEOUT_MS = 1500;
let goDeadline = 0;

const isTextEntry = (element) =>
  element.closest?.("input:not([type=checkbox], [type=radio]), textarea, select, [contenteditable]");
const findOpenOverlay = () => document.querySelector("dialog[open], [popover]:popover-open:not(.tip)");

function showHelp() {
  const dialog = document.getElementById("keys");
  if (!dialog) return false;
  document.querySelector("[popover]:popover-open")?.hidePopover();
  dialog.showModal();
  return true;
}

function goToPage(letter) {
  const link = document.querySelector(`[data-go="${CSS.escape(letter)}"]`);
  link?.click();
  return Boolean(link);
}

/** The rows for `j` and `k`: those of the focused table, or else of the page's first table with rows. */
function findRows() {
  const focused = document.activeElement?.closest(".tbl");
  const table = focused ?? [...document.querySelectorAll("main .tbl")].find((node) => node.tBodies[0]?.rows.length);
  return table ? [...table.tBodies].flatMap((body) => [...body.rows]).filter((row) => row.offsetParent) : [];
}

function moveRowFocus(step) {
  const rows = findRows();
  if (!rows.length) return false;
  const index = rows.indexOf(document.activeElement?.closest("tr"));
  const next = index < 0 ? (step > 0 ? 0 : rows.length - 1) : Math.min(Math.max(index + step, 0), rows.length - 1);
  // Prefer the link to the checkbox before it, so that Enter opens the row.
  const findVisible = (selector) => [...rows[next].querySelectorAll(selector)].find((node) => node.offsetParent);
  const target = findVisible("a[href]") ?? findVisible("button, input, [tabindex]");
  if (!target) return false;
  // Show the focus ring, as Tab does.
  target.focus({ focusVisible: true });
  rows[next].scrollIntoView({ block: "nearest" });
  return true;
}

function toggleRowSelection() {
  const checkbox = document.activeElement?.closest("tr")?.querySelector("input[type=checkbox]");
  checkbox?.click();
  return Boolean(checkbox);
}

function openTimePicker() {
  const button = document.querySelector("[popovertarget=time-popover]");
  button?.focus();
  button?.click();
  return Boolean(button);
}

const KEYS = {
  "/": openPalette,
  "?": showHelp,
  j: () => moveRowFocus(1),
  k: () => moveRowFocus(-1),
  r: openTimePicker,
  x: toggleRowSelection,
  t: () => {
    toggleTheme();
    return true;
  },
  g: () => {
    goDeadline = Date.now() + GO_TIMEOUT_MS;
    return true;
  },
};

function handleKey(event) {
  if ((event.metaKey || event.ctrlKey) && !event.altKey && !event.shiftKey && event.key.toLowerCase() === "k")
    return openPalette();
  if (event.metaKey || event.ctrlKey || event.altKey || event.isComposing) return false;
  if (isTextEntry(event.target) || findOpenOverlay()) return false;
  if (Date.now() < goDeadline) {
    goDeadline = 0;
    return goToPage(event.key);
  }
  return KEYS[event.key]?.() ?? false;
}

document.addEventListener("keydown", (event) => {
  if (!event.defaultPrevented && handleKey(event)) event.preventDefault();
});
document.addEventListener("click", (event) => {
  if (event.target.closest("[data-keys-help]")) showHelp();
});
