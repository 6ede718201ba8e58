// Displays the cells and chart points of a frame.
//
// A frame's points are dispatched on `[data-chart=KEY]` as a `warren:chart` event with this `detail`:
//   points { times, values }   new points, which replace existing ones from their first timestamp on
//   full                       true if `points` covers the whole time range
//   start                      points older than this should be dropped
//   whole { times, values }    all points after this frame, for listeners that redraw from scratch
//   atMs                       the time of the latest poll (a point's timestamp is the start of its step)

import { show } from "./cells.js";

export function showCells(markup) {
  const elements = [...document.querySelectorAll("[data-live]")].filter(({ dataset }) => markup.has(dataset.live));
  show(elements, markup);
}

export function showCharts(frame, view) {
  for (const [key, { times, values, full = false, start = 0 }] of Object.entries(frame.charts ?? {})) {
    const whole = view.charts.get(key) ?? { times: [], values: {} };
    const detail = { points: { times, values }, full, start, whole, atMs: view.atMs };
    for (const element of document.querySelectorAll(`[data-chart="${CSS.escape(key)}"]`)) {
      element.dispatchEvent(new CustomEvent("warren:chart", { detail }));
    }
  }
}
