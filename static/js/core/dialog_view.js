// The modal dialog that dialogs.js fills with another page's content.

import { getPageSignal, onPage } from "./page.js";
import { addSheets, isOtherVersion, loadScripts } from "./page_assets.js";

const FIELDS = "input:not([type=hidden], [type=checkbox], [type=radio], [readonly]), textarea:not([readonly])";

let dialog = null;
onPage(() => (dialog = null));

/** Return the open dialog, or null. */
export function getDialog() {
  return dialog;
}

function createElement(name, className, ...children) {
  const created = Object.assign(document.createElement(name), { className });
  created.append(...children);
  return created;
}

function open() {
  // A menu closes when the dialog opens, so the focus has to return to the menu's button.
  const menu = document.querySelector("[popover]:popover-open:not(.tip)");
  menu?.hidePopover();
  if (menu?.id) document.querySelector(`[popovertarget="${CSS.escape(menu.id)}"]`)?.focus();
  for (const other of document.querySelectorAll("dialog[open]")) other.close();
  const opened = createElement("dialog", "");
  opened.id = "dialog";
  opened.setAttribute("aria-labelledby", "dialog-title");
  opened.addEventListener("cancel", (event) => {
    if (event.target === opened && opened.ariaBusy) event.preventDefault();
  });
  opened.addEventListener("close", () => {
    opened.remove();
    if (dialog === opened) dialog = null;
  });
  // Outside <main>, which live updates re-render. First in <body>, so that its IDs win over duplicates in the page.
  document.body.prepend(opened);
  opened.showModal();
  dialog = opened;
}

/** Return the page's `{% dialog %}`, or else its whole content arranged like one. */
function extractContent(page) {
  const main = page.getElementById("main");
  const results = main.querySelector("#results")?.children ?? [];
  let box = main.querySelector(".dialog--here:has(h1)");
  if (box) {
    box.querySelector(".dialog__b").prepend(...results);
    box.classList.remove("dialog--here");
    return box;
  }
  const title = createElement("h1", "dialog__h", main.querySelector("h1")?.textContent ?? page.title);
  const body = createElement("div", "dialog__b stack", ...results);
  for (const part of main.querySelectorAll("#results, #late, .ph, :scope > .tabs")) part.remove();
  body.append(...main.childNodes);
  box = createElement("div", "dialog dialog--wide", title, body);
  return box;
}

/** Make URLs that are relative to the dialog's own page work from the page behind. */
function resolveUrls(box, url) {
  for (const link of box.querySelectorAll('a[href^="?"]')) link.href = new URL(link.getAttribute("href"), url);
  for (const form of box.querySelectorAll("form")) {
    form.setAttribute("action", new URL(form.getAttribute("action") ?? "", url));
    // On a full page, htmx submits this form to preserve the input. In a dialog, dialogs.js submits it.
    if (form.hasAttribute("data-keeps-typed")) form.removeAttribute("hx-post");
  }
}

/** Carry over passwords and selected files, because the server never sends them back. */
function keepSecrets(box) {
  for (const old of dialog.querySelectorAll("input[type=password], input[type=file]")) {
    const fresh = box.querySelector(`input[type=${old.type}][name="${CSS.escape(old.name)}"]`);
    if (fresh && old.type === "file") fresh.files = old.files;
    else if (fresh) fresh.value = old.value;
  }
}

function fill(box) {
  if (!dialog) open();
  const heading = box.querySelector(".dialog__h");
  const title = createElement("h2", "", ...heading.childNodes);
  title.id = "dialog-title";
  const close = document.getElementById("dialog-close").content.cloneNode(true);
  heading.replaceWith(createElement("div", "dialog__h", title, close));
  keepSecrets(box);
  dialog.className = `${box.className} dialog--modal`;
  for (const name of ["class", "role", "aria-label"]) box.removeAttribute(name);
  dialog.replaceChildren(box);
}

function focusFirst() {
  const findVisible = (selector) => [...dialog.querySelectorAll(selector)].filter((node) => node.checkVisibility());
  const fields = findVisible(FIELDS);
  const [target] = [
    ...findVisible("[aria-invalid=true]"),
    ...findVisible("[autofocus], [data-must-equal], [data-first-field] input:not([type=hidden])"),
    ...fields.filter((field) => !field.value),
    ...fields,
    ...findVisible(".dialog__f .btn--primary:enabled"),
    ...findVisible(".dialog__f .btn:not(:disabled)"),
    ...findVisible("[data-cancel]"),
  ];
  // A tall dialog must open at its top, which names what the action applies to.
  target.focus({ preventScroll: !target.matches("input, textarea, [aria-invalid=true]") });
  // Typing replaces the suggested value.
  if (target.closest("[data-first-field]")) target.select();
  dialog.querySelector("[role=alert]")?.scrollIntoView({ block: "nearest" });
}

/** Show a page that was loaded from `url`. */
export async function showPage(page, url) {
  const signal = getPageSignal();
  await addSheets(page);
  signal.throwIfAborted();
  const box = document.adoptNode(extractContent(page));
  resolveUrls(box, url);
  fill(box);
  const shown = dialog;
  window.htmx.process(shown);
  shown.dispatchEvent(new CustomEvent("htmx:load", { bubbles: true, detail: { elt: shown } }));
  focusFirst();
  if (!isOtherVersion(page)) await loadScripts(page);
}

/** Show an error above the dialog's fields, which keep their values. Without a dialog, open one named `title`. */
export function showError(title, ...message) {
  if (!dialog) {
    const cancel = Object.assign(createElement("button", "btn", "Cancel"), { type: "button" });
    cancel.dataset.cancel = "";
    const parts = [
      createElement("h1", "dialog__h", title),
      createElement("div", "dialog__b"),
      createElement("div", "dialog__f", cancel),
    ];
    fill(createElement("div", "dialog", ...parts));
    cancel.focus();
  }
  dialog.querySelector("[data-request-error]")?.remove();
  const error = document.getElementById("dialog-error").content.firstElementChild.cloneNode(true);
  error.querySelector("p").append(...message);
  dialog.querySelector(".dialog__b").prepend(error);
  error.scrollIntoView({ block: "nearest" });
}
