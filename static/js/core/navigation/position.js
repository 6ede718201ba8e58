// The parts of the user's position on a page that the browser doesn't restore: input, focus and scrolled tables.

import { readDrafts, restoreDrafts } from "../edited_forms.js";

const listTables = () => [...document.querySelectorAll("#main .tw")];
const findVisible = (selector) => [...document.querySelectorAll(selector)].find((node) => node.checkVisibility());

// Only keyboard focus counts, because a focused row stops its table from reordering.
function describeFocus() {
  const focused = document.querySelector(":focus-visible");
  if (focused?.id) return `#${CSS.escape(focused.id)}`;
  return focused?.matches("#main a[href]") ? `#main a[href="${CSS.escape(focused.getAttribute("href"))}"]` : "";
}

export function readPosition() {
  const tables = listTables().map((table) => [table.scrollLeft, table.scrollTop]);
  return { focus: describeFocus(), tables, drafts: readDrafts() };
}

/** Without a position, start at the beginning of the content. */
export function restorePosition({ focus = "", tables = [], drafts } = {}) {
  if (drafts?.size) restoreDrafts(drafts);
  const target = (focus && findVisible(focus)) || findVisible("[autofocus]") || document.getElementById("main");
  target.focus({ preventScroll: true });
  const shown = listTables();
  tables.forEach((offsets, index) => shown[index]?.scrollTo(...offsets));
}
