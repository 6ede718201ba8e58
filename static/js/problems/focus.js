// A row's buttons, such as Acknowledge, load the list again. This returns the focus to that row.

import { onPage } from "../core/page.js";
import { readTabValue, saveTabValue } from "../core/tab_storage.js";

const STORAGE_KEY = "problem-focus";

const listRows = () => [...document.querySelectorAll("#problem-list tr[data-key]")];
const findVisible = (row, selector) => [...row.querySelectorAll(selector)].find((node) => node.offsetParent);

document.addEventListener("submit", ({ target: form }) => {
  const row = form.closest("#problem-list tr[data-key]");
  if (!row || form.matches("[data-dialog]")) return;
  saveTabValue(STORAGE_KEY, JSON.stringify({ key: row.dataset.key, index: listRows().indexOf(row) }));
});

onPage(() => {
  const saved = readTabValue(STORAGE_KEY);
  if (!saved) return;
  saveTabValue(STORAGE_KEY, "");
  const { key, index } = JSON.parse(saved);
  const rows = listRows();
  // A filter may now hide the row. Its neighbor then gets the focus.
  const row = rows.find((one) => one.dataset.key === key) ?? rows[index] ?? rows.at(-1);
  const control = row && (findVisible(row, "a.acked") ?? findVisible(row, "a[href]"));
  (control ?? document.getElementById("main")).focus();
});
