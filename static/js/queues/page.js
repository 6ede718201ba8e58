// Reloads a queue's consumers and bindings: every 15 s while the page is visible, and whenever the page is redrawn.

const section = document.getElementById("asked");

// A periodic reload must not take away the focus or a text selection.
function isInteracting() {
  const selection = document.getSelection();
  return [section, document.getElementById("binding-summary")].some(
    (element) =>
      element?.contains(document.activeElement) ||
      (selection && !selection.isCollapsed && element?.contains(selection.anchorNode)),
  );
}

let periodic = false;

function reload(isPeriodic) {
  periodic = isPeriodic;
  globalThis.htmx?.trigger(section, "warren:ask");
}

setInterval(() => document.hidden || isInteracting() || reload(true), Number(section.dataset.askEvery) * 1000);
section.addEventListener("htmx:beforeSwap", (event) => {
  if (periodic && isInteracting()) event.detail.shouldSwap = false;
});
// refresh.js sends this event when it redraws the page because the queue’s status has changed.
document.addEventListener("htmx:load", (event) => {
  if (event.target.id === "main") reload(false);
});

// A link can name one of the stacked charts with `chart=`.
const requested = document.querySelector("[data-requested-chart]")?.dataset.requestedChart;
if (requested) document.querySelector(`[data-chart="${requested}"]`)?.scrollIntoView({ block: "center" });
