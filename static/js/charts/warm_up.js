// Loads Plotly and runs its drawing code while the user is idle, so that the first chart is as fast as later ones.

import { CONFIG } from "./draw.js";
import { figureOf } from "./figure.js";
import { loadPlotly } from "./library.js";

// Starting Plotly blocks the page for a moment, so wait for a pause in the user's input.
const QUIET_MS = 1000;
const INPUT_EVENTS = ["keydown", "pointerdown", "wheel", "touchmove"];
const SAMPLE_POINTS = 200;

function waitUntilIdle() {
  return new Promise((resolve) => {
    let timer = 0;
    const finish = () => {
      for (const name of INPUT_EVENTS) removeEventListener(name, restart);
      // Safari has no idle callbacks.
      (window.requestIdleCallback ?? setTimeout)(resolve);
    };
    const restart = () => {
      clearTimeout(timer);
      timer = setTimeout(finish, QUIET_MS);
    };
    for (const name of INPUT_EVENTS) addEventListener(name, restart, { passive: true });
    restart();
  });
}

/** Draw a chart and remove it again, before the browser can paint it. */
async function drawSample() {
  const times = Array.from({ length: SAMPLE_POINTS }, (_, index) => index * 5000);
  const traces = ["solid", "hatched"].map((area) => ({ metric: "sample", name: area, token: "--x-0", area }));
  const chart = {
    figure: { axis: "stock", floor: 1, traces },
    points: { times, values: { sample: times } },
    range: { start: 0, end: times.at(-1) },
    hidden: new Set(),
    zone: document.body.dataset.zone,
  };
  const { data, layout } = figureOf(chart, { width: 300, height: 200 });
  const element = document.body.appendChild(document.createElement("div"));
  await globalThis.Plotly.react(element, data, layout, CONFIG);
  globalThis.Plotly.purge(element);
  element.remove();
}

/** `isInUse` returns whether a real chart has requested Plotly in the meantime. */
export async function warmUpWhenIdle(isInUse) {
  if (navigator.connection?.saveData) return;
  await waitUntilIdle();
  if (isInUse()) return;
  try {
    await loadPlotly();
  } catch {
    // The first chart tries again, and shows the error.
    return;
  }
  if (!isInUse()) drawSample();
}
