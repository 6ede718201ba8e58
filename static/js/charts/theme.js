// Gives each series its color, and resolves the theme's CSS variables for Plotly and the canvas.

import { onPage } from "../core/page.js";

const PALETTE = Array.from({ length: 10 }, (_, number) => `--x-${number}`);
const MAX_REMEMBERED = 500;

// The palette color that each series name last had, on any chart of the page.
const remembered = new Map();
onPage((signal) => signal.addEventListener("abort", () => remembered.clear()));
// Cached, because resolving a color forces a style recalculation.
const resolved = new Map();

/** Set the `token` of each trace that uses the palette. A series keeps its color when others come, go or pass it. */
export function assignColors(chart) {
  const traces = chart.figure.traces.filter((trace) => PALETTE.includes(trace.token));
  const free = new Set(PALETTE);
  const colors = new Map();
  const preferences = [
    (trace) => chart.colors?.get(trace.name),
    (trace) => remembered.get(trace.name),
    (trace) => trace.token,
    () => [...free][0],
  ];
  for (const prefer of preferences) {
    for (const trace of traces) {
      const token = prefer(trace);
      if (!colors.has(trace.name) && free.delete(token)) colors.set(trace.name, token);
    }
  }
  if (remembered.size > MAX_REMEMBERED) remembered.clear();
  for (const trace of traces) {
    trace.token = colors.get(trace.name) ?? trace.token;
    remembered.set(trace.name, trace.token);
  }
  chart.colors = colors;
}

/** Return the color of a CSS variable in the current theme. */
export function getColor(token, alpha = 1) {
  if (!resolved.has(token)) {
    // Reading the variable itself would return light-dark() unresolved.
    const probe = document.body.appendChild(document.createElement("span"));
    probe.style.color = `var(${token})`;
    resolved.set(token, getComputedStyle(probe).color.match(/[\d.]+/g).slice(0, 3));
    probe.remove();
  }
  return `rgba(${resolved.get(token)},${alpha})`;
}

export function watchTheme(onChange) {
  const apply = () => {
    resolved.clear();
    onChange();
  };
  new MutationObserver(apply).observe(document.documentElement, { attributeFilter: ["data-theme"] });
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", apply);
}
