// Reloads a queue's consumers and bindings: every 15 s while the page is visible, and whenever the page is redrawn.

import { onPage } from "../core/page.js";

// A periodic reload must not take away the focus or a text selection.
function isInteracting() {
  const selection = document.getSelection();
  return [...document.querySelectorAll("#asked, #binding-summary")].some(
    (element) =>
      element.contains(document.activeElement) ||
      (selection && !selection.isCollapsed && element.contains(selection.anchorNode)),
  );
}

function keepCurrent(section, signal) {
  let periodic = false;

  function reload(isPeriodic) {
    periodic = isPeriodic;
    globalThis.htmx?.trigger(section, "warren:ask");
  }

  const intervalMs = Number(section.dataset.askEvery) * 1000;
  const timer = setInterval(() => document.hidden || isInteracting() || reload(true), intervalMs);
  signal.addEventListener("abort", () => clearInterval(timer));
  section.addEventListener("htmx:beforeSwap", (event) => {
    if (periodic && isInteracting()) event.detail.shouldSwap = false;
  });
  // refresh.js sends this event when it redraws the page because the queue’s status has changed.
  document.addEventListener("htmx:load", (event) => event.target.id === "main" && reload(false), { signal });
}

onPage((signal) => {
  const section = document.querySelector("#asked[data-ask-every]");
  if (section) keepCurrent(section, signal);
  // A link can name one of the stacked charts with `chart=`.
  const requested = document.querySelector("[data-requested-chart]")?.dataset.requestedChart;
  if (requested) document.querySelector(`[data-chart="${requested}"]`)?.scrollIntoView({ block: "center" });
});
