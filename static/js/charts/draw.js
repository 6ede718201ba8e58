// Draws a chart: the lines with plotly.js, the min/max bands below them, and the thresholds above them.

import { paintBands } from "./bands.js";
import { figureOf } from "./figure.js";
import { drawThresholds } from "./thresholds.js";
import { findExtremes, getColumn, listShownTraces } from "./values.js";

export const CONFIG = { displayModeBar: false, doubleClick: false, showTips: false, responsive: false };

export function drawChart(chart) {
  const { element, area } = chart;
  const { data, layout, plot } = figureOf(chart, { width: element.clientWidth, height: element.clientHeight });
  chart.plot = plot;
  globalThis.Plotly.react(element, data, layout, CONFIG);
  paintBands(chart);
  area.style.inset = `${plot.top}px ${plot.right}px ${plot.bottom}px ${plot.left}px`;
  const message = explainEmptyPlot(chart);
  Object.assign(area.querySelector(".plot-empty"), { textContent: message, hidden: !message });
  drawThresholds(chart);
}

function explainEmptyPlot(chart) {
  const shown = listShownTraces(chart);
  if (chart.figure.traces.length && !shown.length) return "All series are hidden";
  const columns = shown.flatMap((trace) => [getColumn(chart, trace), getColumn(chart, trace, "then")]);
  return findExtremes(chart, columns).low === undefined ? "No data in this range" : "";
}
