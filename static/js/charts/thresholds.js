// A chart's threshold lines. They are an HTML overlay, so they cost no Plotly drawing.

import { resizeLayer } from "./marks.js";

export function drawThresholds({ area, plot, figure: { thresholds = [] } }) {
  const { start, end } = plot.axes[0];
  resizeLayer(area.querySelector(".plot-thresholds"), thresholds.length, createLine).forEach((line, index) => {
    const { value, text, tone } = thresholds[index];
    line.dataset.tone = tone;
    line.style.top = `${(100 * (end - value)) / (end - start)}%`;
    line.firstElementChild.textContent = text;
  });
}

function createLine() {
  const line = Object.assign(document.createElement("div"), { className: "plot-threshold" });
  line.append(Object.assign(document.createElement("span"), { className: "plot-threshold__label" }));
  return line;
}
