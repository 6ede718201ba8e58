// Renders a chart as a PNG image, with the title, legend and background that the page normally provides.

import { figureOf } from "./figure.js";
import { loadPlotly } from "./library.js";
import { getColor } from "./theme.js";
import { escapeHtml } from "./words.js";

const [WIDTH, HEIGHT, LEGEND_ROW] = [1200, 560, 19];

/** Return the data URL of an image of the series that are shown. */
export async function renderChartImage(chart, title) {
  if (!chart.points) throw new Error("The chart is still loading.");
  await loadPlotly();
  const { data, layout } = figureOf(chart, { width: WIDTH, height: HEIGHT, bands: true });
  const legendHeight = data.filter((trace) => trace.showlegend !== false).length * LEGEND_ROW;
  const units = chart.figure.says.split(" · ").map((unit) => ({ title: { text: escapeHtml(unit), standoff: 10 } }));
  const image = {
    ...layout,
    height: HEIGHT + legendHeight,
    paper_bgcolor: getColor("--c-surface"),
    title: { text: escapeHtml(title), x: 0.02, xanchor: "left", font: { size: 13 } },
    shapes: chart.figure.thresholds.map(buildThresholdShape),
    showlegend: true,
    legend: { x: 0, y: -0.07, yanchor: "top", font: { size: 12 } },
    xaxis: { ...layout.xaxis, ticklabelstandoff: 4 },
    yaxis: { ...layout.yaxis, ...units[0] },
    ...(layout.yaxis2 ? { yaxis2: { ...layout.yaxis2, ...units[1] } } : {}),
    margin: { l: layout.margin.l + 30, r: layout.margin.r + 30, t: 46, b: 60 + legendHeight },
  };
  const options = { format: "png", width: WIDTH, height: image.height, scale: 2 };
  return globalThis.Plotly.toImage({ data, layout: image }, options);
}

function buildThresholdShape({ value, text, tone }) {
  const color = getColor(`--c-${tone}`);
  const line = { color, width: 1, dash: "dash" };
  const label = { text: escapeHtml(text), textposition: "start", font: { color } };
  return { type: "line", xref: "paper", x0: 0, x1: 1, y0: value, y1: value, line, label };
}
