// When the server rejects a form, merge its error messages into the page and keep all input, including passwords.

import "./search_select.js";
import { merge } from "./merge.js";
import { showToast } from "./toasts.js";

document.addEventListener("htmx:beforeSwap", (event) => {
  const { requestConfig, serverResponse, isError } = event.detail;
  if (isError || !requestConfig.elt.matches("form[data-keeps-typed]")) return;
  event.detail.shouldSwap = false;
  const main = document.getElementById("main");
  merge(main, new DOMParser().parseFromString(serverResponse, "text/html").getElementById("main"));
  const invalidField = main.querySelector("[aria-invalid=true]");
  invalidField?.closest("details")?.setAttribute("open", "");
  // Focusing scrolls the field into view, so move the focus only if the user submitted the form.
  if (requestConfig.triggeringEvent) (invalidField ?? main).focus();
});

// Clear a field's error as soon as the user edits the field.
document.addEventListener("input", ({ target }) => {
  if (target.getAttribute?.("aria-invalid") !== "true" || !target.closest("form[data-keeps-typed]")) return;
  target.removeAttribute("aria-invalid");
  target.closest(".field")?.querySelector(".err")?.remove();
});

// In these forms an empty selection would mean "all", so require a selection. The server checks this too.
document.addEventListener("submit", (event) => {
  const message = event.target.dataset.needsTick;
  if (!message || event.target.querySelector("input[type=checkbox]:checked")) return;
  event.preventDefault();
  showToast(message);
});

// Prevent double submits. A second click before the response would add the user, or start the replay, twice.
const DOUBLE_SUBMIT_MS = 2000;
const lastSubmits = new WeakMap();
document.addEventListener("submit", (event) => {
  const form = event.target;
  if (event.defaultPrevented || form.method !== "post" || form.hasAttribute("hx-post")) return;
  // dialogs.js has its own guard, which lasts until its request finishes.
  if (form.closest("#dialog, [data-dialog]") || event.submitter?.matches("[data-dialog]")) return;
  const previous = lastSubmits.get(form);
  const isDuplicate = previous?.button === event.submitter && performance.now() - previous.at < DOUBLE_SUBMIT_MS;
  if (isDuplicate) event.preventDefault();
  else lastSubmits.set(form, { button: event.submitter, at: performance.now() });
});
