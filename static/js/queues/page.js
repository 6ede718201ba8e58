// Reloads a queue's consumers and bindings: every 15 s while the page is visible, and whenever the page is redrawn.

import { onPage } from "../core/page.js";

function keepCurrent(section, signal) {
  const reload = () => globalThis.htmx?.trigger(section, "warren:ask");
  const timer = setInterval(() => document.hidden || reload(), Number(section.dataset.askEvery) * 1000);
  signal.addEventListener("abort", () => clearInterval(timer));
  // refresh.js sends this event when it redraws the page because the queue’s status has changed.
  document.addEventListener("htmx:load", (event) => event.target.id === "main" && reload(), { signal });
}

onPage((signal) => {
  const section = document.querySelector("#asked[data-ask-every]");
  if (section) keepCurrent(section, signal);
  // A link can name one of the stacked charts with `chart=`.
  const requested = document.querySelector("[data-requested-chart]")?.dataset.requestedChart;
  if (requested) document.querySelector(`[data-chart="${requested}"]`)?.scrollIntoView({ block: "center" });
});
