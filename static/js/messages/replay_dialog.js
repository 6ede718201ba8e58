// Merges each new preview into the replay dialog, keeping the user's input, focus and open sections.

import { morph } from "../core/morph.js";

const FIELDS = "#replay-fields";
const PARTS = ["#replay-title", ".dialog__b", ".dialog__f"];
// The user may have changed these since the request was sent.
const isChoice = (element) => element.matches("select, [type=radio], [type=checkbox]");

function setStartDisabled(element, isDisabled) {
  for (const button of element.closest("form").querySelectorAll("button[value=start]")) button.disabled = isDisabled;
}

// The confirmation covers only the values that were previewed.
document.addEventListener("input", ({ target }) => {
  if (target.closest(FIELDS)) setStartDisabled(target, true);
});

document.addEventListener("htmx:afterRequest", ({ target, detail }) => {
  // Without a new preview, pressing the button retries and shows the error.
  if (target.closest(FIELDS) && !detail.successful) setStartDisabled(target, false);
});

document.addEventListener("htmx:beforeSwap", ({ target, detail }) => {
  const form = target.closest(FIELDS)?.closest("form");
  if (!form || detail.isError) return;
  const page = new DOMParser().parseFromString(detail.serverResponse, "text/html");
  const fresh = page.querySelector(FIELDS)?.closest("form");
  if (!fresh) return;
  detail.shouldSwap = false;
  const focused = document.activeElement;
  const options = fresh.querySelector("#replay-options");
  options.open = Boolean(options.querySelector("[aria-invalid=true]"));
  for (const part of PARTS) morph(form.querySelector(part), fresh.querySelector(part), isChoice);
  // An edited header moves to the top, and moving an element takes its focus.
  if (focused.id) document.getElementById(focused.id)?.focus();
  window.htmx.process(form);
  form.dispatchEvent(new CustomEvent("htmx:load", { bubbles: true }));
});
