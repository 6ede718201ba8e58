// Loads what is below a queue's first screen. Then reloads its consumers and bindings: every 15 s while the page is
// visible, and whenever the page is redrawn.

import { merge } from "../core/merge.js";
import { onPage, waitForPaint } from "../core/page.js";
import { showLatestCells } from "../shell/live/live.js";

const TIMEOUT_MS = 15_000;
const RETRY_MS = 5000;

const findPlaceholder = () => document.querySelector('[data-deferred][data-key="side"]');

/** Replace the placeholders, unless a refresh has done that meanwhile. */
async function loadRest(url, signal) {
  await waitForPaint();
  const timeout = AbortSignal.timeout(TIMEOUT_MS);
  const response = await fetch(url, { headers: { "HX-Request": "true" }, signal: timeout, cache: "no-store" });
  if (!response.ok) throw new Error(`${response.status}`);
  const { body } = new DOMParser().parseFromString(await response.text(), "text/html");
  signal.throwIfAborted();
  for (const element of body.querySelectorAll("noscript")) element.remove();
  for (const part of [...body.children]) {
    const placeholder = document.querySelector(`[data-deferred][data-key="${part.dataset.key}"]`);
    if (placeholder) merge(placeholder, part);
  }
  showLatestCells();
}

/** A refresh fetches the whole page, and the live indicator shows if it fails. */
function refreshUntilWhole(signal) {
  if (signal.aborted || !findPlaceholder()) return;
  document.dispatchEvent(new Event("warren:refresh"));
  setTimeout(() => refreshUntilWhole(signal), RETRY_MS);
}

async function keepCurrent(section, signal) {
  const reload = () => findPlaceholder() || globalThis.htmx?.trigger(section, "warren:ask");
  const timer = setInterval(() => document.hidden || reload(), Number(section.dataset.askEvery) * 1000);
  signal.addEventListener("abort", () => clearInterval(timer));
  // refresh.js sends this event when it redraws the page because the queue’s status has changed.
  document.addEventListener("htmx:load", (event) => event.target.id === "main" && reload(), { signal });
  const url = findPlaceholder()?.dataset.deferred;
  try {
    await (url ? loadRest(url, signal) : waitForPaint());
  } catch {
    refreshUntilWhole(signal);
    return;
  }
  // The bindings are part of the details, so they come last.
  reload();
}

onPage((signal) => {
  const section = document.querySelector("#asked[data-ask-every]");
  if (section) keepCurrent(section, signal);
  // A link can name one of the stacked charts with `chart=`.
  const requested = document.querySelector("[data-requested-chart]")?.dataset.requestedChart;
  if (requested) document.querySelector(`[data-chart="${requested}"]`)?.scrollIntoView({ block: "center" });
});
