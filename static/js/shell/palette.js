// The command palette. The server searches objects, pages and actions; this adds the page's `data-command` elements.

import { onPage } from "../core/page.js";

const DEBOUNCE_MS = 80;

let dialog;
let input;
let list;
let status;
// The element that each of the page's commands clicks.
const commandTargets = new WeakMap();
let timer = 0;
let request = null;
// The query that produced the listed options, and whether Enter was pressed while a search was pending.
let shownQuery = null;
let enterPending = false;

const getOptions = () => [...list.querySelectorAll("[role=option]")];
const getSelected = () => list.querySelector("[aria-selected=true]");
const splitWords = (text) => text.replace(/^\s*>/, "").toLowerCase().split(/\s+/).filter(Boolean);

/** Open the palette, unless another dialog is open. Returns whether the palette is open. */
export function openPalette() {
  if (!dialog || document.querySelector("dialog[open]:not(#palette)")) return false;
  if (!dialog.open) {
    document.querySelector("[popover]:popover-open")?.hidePopover();
    input.value = "";
    show([], "");
    shownQuery = null;
    dialog.showModal();
    search();
  }
  input.select();
  return true;
}

function select(option) {
  getSelected()?.setAttribute("aria-selected", "false");
  option?.setAttribute("aria-selected", "true");
  if (option) input.setAttribute("aria-activedescendant", option.id);
  else input.removeAttribute("aria-activedescendant");
}

/** Return a group of the page's matching commands, or null. Removes duplicate links from the server's groups. */
function buildPageCommands(words, groups) {
  const group = dialog.querySelector("template").content.firstElementChild.cloneNode(true);
  const blank = group.removeChild(group.lastElementChild);
  const labels = new Set();
  const targets = [...document.querySelectorAll("[data-command]:not(:disabled, [aria-disabled=true])")];
  // The shell's commands are on every page, so they come last, and only when searched for.
  const inPage = targets.filter((target) => target.closest("main"));
  for (const target of new Set(input.value.trim() ? [...inPage, ...targets] : inPage)) {
    const label = target.dataset.command || target.textContent.trim().replace(/\s+/g, " ");
    if (labels.has(label) || !words.every((word) => label.toLowerCase().includes(word))) continue;
    labels.add(label);
    const option = group.appendChild(blank.cloneNode(true));
    option.querySelector("bdi").textContent = label;
    const icon = target.querySelector("use")?.getAttribute("href");
    if (icon) option.querySelector("use").setAttribute("href", icon);
    commandTargets.set(option, target);
    for (const link of groups.flatMap((other) => [...other.querySelectorAll("a[data-dialog]")])) {
      if (link.href === target.href) link.remove();
    }
  }
  return labels.size ? group : null;
}

function highlight(label, words) {
  const pattern = words.map((word) => word.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&")).join("|");
  const parts = label.textContent.split(new RegExp(`(${pattern})`, "i"));
  const mark = (text) => Object.assign(document.createElement("mark"), { textContent: text });
  label.replaceChildren(...parts.map((part, index) => (index % 2 ? mark(part) : part)));
}

function show(groups, message) {
  list.replaceChildren(...groups.filter((group) => group.querySelector("[role=option]")));
  const all = getOptions();
  all.forEach((option, index) => (option.id = `palette-option-${index}`));
  list.hidden = !all.length;
  list.scrollTop = 0;
  input.setAttribute("aria-expanded", String(all.length > 0));
  status.textContent = message || (all.length ? `${all.length} ${all.length === 1 ? "result" : "results"}` : "");
  status.classList.toggle("vh", !message);
  select(all[0]);
}

/** Return the server's groups, or an error message. */
async function fetchGroups(text, signal) {
  try {
    const url = `${input.dataset.url}&${new URLSearchParams({ q: text })}`;
    const response = await fetch(url, { signal, headers: { "HX-Request": "true" } });
    if (response.status === 401) return "Your session has expired. Reload the page to sign in.";
    if (!response.ok) return `Search failed (error ${response.status}).`;
    return [...new DOMParser().parseFromString(await response.text(), "text/html").body.children];
  } catch {
    return "Warren is not responding.";
  }
}

async function search() {
  clearTimeout(timer);
  request?.abort();
  const { signal } = (request = new AbortController());
  const text = input.value;
  const result = await fetchGroups(text, signal);
  if (signal.aborted || text !== input.value) return;
  const error = typeof result === "string" ? result : "";
  const groups = error ? [] : result;
  const words = splitWords(text);
  const commands = buildPageCommands(words, groups);
  if (commands) {
    // Rank commands first for a query like "purge". For a name, rank the object first, even if a command mentions it.
    const label = commands.querySelector("bdi").textContent.toLowerCase();
    if (label.startsWith(words[0] ?? "")) groups.unshift(commands);
    // The message search matches any text, so it stays last.
    else groups.splice(groups.length - Number(groups.at(-1)?.ariaLabel === "Messages"), 0, commands);
  }
  show(groups, error || (groups.length ? "" : "No results"));
  if (words.length) for (const label of list.querySelectorAll("[role=option] > bdi")) highlight(label, words);
  shownQuery = text;
  if (enterPending && !error) getSelected()?.click();
  enterPending = false;
}

function handleKey(event) {
  if (event.isComposing) return;
  if (event.key === "ArrowDown" || event.key === "ArrowUp") {
    event.preventDefault();
    const all = getOptions();
    select(all.at((all.indexOf(getSelected()) + (event.key === "ArrowDown" ? 1 : -1)) % all.length));
    getSelected()?.scrollIntoView({ block: "nearest" });
  } else if (event.key === "Enter") {
    event.preventDefault();
    enterPending = shownQuery !== input.value;
    if (enterPending) search();
    else getSelected()?.click();
  }
}

function cancelSearch() {
  clearTimeout(timer);
  request?.abort();
  enterPending = false;
}

onPage((signal) => {
  dialog = document.getElementById("palette");
  input = document.getElementById("palette-input");
  list = document.getElementById("palette-options");
  status = dialog?.querySelector("[role=status]");
  if (!dialog) return;
  if (/Mac|iPhone|iPad/.test(navigator.platform)) {
    for (const key of document.querySelectorAll("kbd[data-modifier]")) key.textContent = "⌘";
  }
  document.querySelector("[data-palette-open]").addEventListener("click", (event) => {
    if (openPalette()) event.preventDefault();
  });
  input.addEventListener("keydown", handleKey);
  input.addEventListener("input", () => {
    enterPending = false;
    clearTimeout(timer);
    timer = setTimeout(search, DEBOUNCE_MS);
  });
  list.addEventListener("pointermove", (event) => {
    const option = event.target.closest("[role=option]");
    if (option) select(option);
  });
  dialog.addEventListener("click", (event) => {
    const option = event.target.closest("[role=option]");
    // The dialog itself is the target of a click on its backdrop.
    if (option || event.target === dialog) dialog.close();
    commandTargets.get(option)?.click();
  });
  dialog.addEventListener("close", () => dialog?.open || cancelSearch());
  signal.addEventListener("abort", cancelSearch);
});
