// A form that the server refuses stays as it was typed, passwords too: only what the server says about it is put in.

import { morph } from "./morph.js";
import { toast } from "./toasts.js";

document.addEventListener("htmx:beforeSwap", (event) => {
  const { requestConfig, serverResponse, isError } = event.detail;
  if (isError || !requestConfig.elt.matches("form[data-keeps-typed]")) return;
  event.detail.shouldSwap = false;
  const main = document.getElementById("main");
  morph(main, new DOMParser().parseFromString(serverResponse, "text/html").getElementById("main"));
  window.htmx.process(main);
  const wrong = main.querySelector("[aria-invalid=true]");
  // As after a swap of htmx: a button that destroys is off until the name is typed (confirm.js).
  main.dispatchEvent(new CustomEvent("htmx:load", { bubbles: true }));
  // The browser brings a focused field into view. Whoever did not send the form goes on where they are.
  if (requestConfig.triggeringEvent) (wrong ?? main).focus();
});

// What was wrong with a field is not said any more once somebody corrects it.
document.addEventListener("input", ({ target }) => {
  if (target.getAttribute?.("aria-invalid") !== "true" || !target.closest("form[data-keeps-typed]")) return;
  target.removeAttribute("aria-invalid");
  target.closest(".field").querySelector(".err")?.remove();
});

// Without a tick such a form would mean all of them. The server refuses it too.
document.addEventListener("submit", (event) => {
  const sentence = event.target.dataset.needsTick;
  if (!sentence || event.target.querySelector("input[type=checkbox]:checked")) return;
  event.preventDefault();
  toast(sentence);
});

// A second click before the answer would add the user, or start the replay, twice.
const AGAIN_MS = 2000;
const sent = new WeakMap();
document.addEventListener("submit", (event) => {
  const form = event.target;
  if (event.defaultPrevented || form.method !== "post" || form.hasAttribute("hx-post")) return;
  // dialogs.js knows when its request has ended.
  if (form.closest("#dialog, [data-dialog]") || event.submitter?.matches("[data-dialog]")) return;
  const before = sent.get(form);
  const again = before?.button === event.submitter && performance.now() - before.at < AGAIN_MS;
  if (again) event.preventDefault();
  else sent.set(form, { button: event.submitter, at: performance.now() });
});
