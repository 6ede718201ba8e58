// Reloads a queue's consumers and bindings: every 15 s while the page is visible, and whenever the page is redrawn.

const part = document.getElementById("asked");

// A periodic reload must not take away the focus or a text selection.
function busy() {
  const selected = document.getSelection();
  return [part, document.getElementById("binding-summary")].some(
    (element) =>
      element?.contains(document.activeElement) ||
      (selected && !selected.isCollapsed && element?.contains(selected.anchorNode)),
  );
}

let periodic = false;

function reload(isPeriodic) {
  periodic = isPeriodic;
  globalThis.htmx?.trigger(part, "warren:ask");
}

setInterval(() => document.hidden || busy() || reload(true), Number(part.dataset.askEvery) * 1000);
part.addEventListener("htmx:beforeSwap", (event) => {
  if (periodic && busy()) event.detail.shouldSwap = false;
});
// refresh.js sends this event when it redraws the page because the queue’s status has changed.
document.addEventListener("htmx:load", (event) => {
  if (event.target.id === "main") reload(false);
});
