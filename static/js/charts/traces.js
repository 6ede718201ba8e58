// Builds a chart's Plotly traces: areas, min/max bands, comparison lines from an earlier period, and lines.

import { getColor } from "./theme.js";
import { findBaseTrace, getColumn, getHeights, hasValue, listShownTraces } from "./values.js";
import { escapeHtml } from "./words.js";

export const TRANSPARENT = "rgba(0,0,0,0)";
// The opacity of a band's fill and outline.
export const BAND = { fill: 0.12, edge: 0.24 };

/**
 * Return a chart's Plotly traces, from back to front. With `bands`, include the min/max bands, for image export. On the
 * page, charts/bands.js paints them instead.
 */
export function buildTraces(chart, { bands }) {
  const shown = listShownTraces(chart);
  const having = (part) => shown.filter((trace) => getColumn(chart, trace, part));
  const highlighted = shown.find((trace) => trace.name === chart.highlighted);
  // A stacked line with the value 0 must not cover the line below it.
  const lines = [...shown].sort((a, b) => Boolean(b.stacked) - Boolean(a.stacked));
  return [
    ...having("usual-low").map((trace) => buildUsualBand(chart, trace)),
    ...shown.filter((trace) => trace.area).map((trace) => buildFill(chart, trace)),
    ...(bands ? having("low").map((trace) => buildBand(chart, trace)) : []),
    ...having("then").map((trace) => buildComparisonLine(chart, trace)),
    ...lines.map((trace) => ({ ...buildLine(chart, trace), opacity: highlighted && trace !== highlighted ? 0.2 : 1 })),
    ...shown.flatMap((trace) => buildDots(chart, trace)),
  ];
}

// The usual range changes every ten minutes, so its outline needs only the points where it changes.
function buildUsualBand(chart, trace) {
  const [low, high] = ["usual-low", "usual-high"].map((part) => getColumn(chart, trace, part));
  const differs = (i, other) => low[i] !== low[other] || high[i] !== high[other];
  const corners = low.flatMap((_, i) => (differs(i, i - 1) || differs(i, i + 1) ? [i] : []));
  const [times, upper, lower] = [chart.points.times, high, low].map((column) => corners.map((i) => column[i]));
  return { ...buildArea(times, upper, lower, { fillcolor: getColor("--c-notice", 0.22) }), name: "usual range" };
}

function buildBand(chart, trace) {
  const fill = { fillcolor: getColor(trace.token, BAND.fill) };
  return {
    ...buildArea(chart.points.times, getColumn(chart, trace, "high"), getColumn(chart, trace, "low"), fill),
    ...selectAxis(trace),
    line: { width: 1, color: getColor(trace.token, BAND.edge) },
  };
}

function buildFill(chart, trace) {
  const base = findBaseTrace(chart, trace);
  const hatching = { shape: "/", fgcolor: getColor(trace.token, 0.8), bgcolor: TRANSPARENT, size: 6, solidity: 0.16 };
  const fill =
    trace.area === "hatched"
      ? { fillcolor: TRANSPARENT, fillpattern: hatching }
      : { fillcolor: getColor(trace.token, 0.13) };
  const area = buildArea(chart.points.times, getHeights(chart, trace), base && getHeights(chart, base), fill);
  return { ...area, ...selectAxis(trace) };
}

const selectAxis = (trace) => (trace.right ? { yaxis: "y2" } : {});

function buildLine(chart, trace) {
  return {
    type: "scatter",
    mode: "lines",
    name: escapeHtml(trace.name),
    x: chart.points.times,
    y: getHeights(chart, trace),
    ...selectAxis(trace),
    line: {
      color: getColor(trace.token),
      width: trace.stacked ? 1.25 : 2,
      dash: trace.dash || "solid",
      shape: trace.steps ? "hv" : "linear",
    },
  };
}

function buildComparisonLine(chart, trace) {
  const current = buildLine(chart, trace);
  const line = { ...current.line, width: 1.25, dash: "3px,3px" };
  return { ...current, name: escapeHtml(trace.then), y: getColumn(chart, trace, "then"), opacity: 0.62, line };
}

// A point with no data on either side can't form a line, so it is drawn as a dot.
function buildDots(chart, trace) {
  const heights = getHeights(chart, trace);
  const isAlone = (_, i) => hasValue(heights[i]) && !hasValue(heights[i - 1]) && !hasValue(heights[i + 1]);
  const [x, y] = [chart.points.times.filter(isAlone), heights.filter(isAlone)];
  const marker = { color: getColor(trace.token), size: 4 };
  const dots = { type: "scatter", mode: "markers", x, y, marker, hoverinfo: "skip", showlegend: false };
  return x.length ? [{ ...dots, ...selectAxis(trace), cliponaxis: false }] : [];
}

// The area between a line and the one below it. Each gap starts a new polygon, because Plotly's fills would span gaps.
function buildArea(x, upper, lower, fill) {
  const outline = { x: [], y: [] };
  let start = 0;
  for (let index = 0; index <= x.length; index += 1) {
    if (index < x.length && hasValue(upper[index]) && (!lower || hasValue(lower[index]))) continue;
    if (index - start > 1) {
      for (let i = start; i < index; i += 1) {
        outline.x.push(x[i]);
        outline.y.push(upper[i]);
      }
      for (let i = index - 1; i >= start; i -= lower ? 1 : index - 1 - start) {
        outline.x.push(x[i]);
        outline.y.push(lower ? lower[i] : 0);
      }
      outline.x.push(null);
      outline.y.push(null);
    }
    start = index + 1;
  }
  return {
    type: "scatter",
    mode: "lines",
    ...outline,
    fill: "toself",
    ...fill,
    line: { width: 0, color: TRANSPARENT },
    hoverinfo: "skip",
    showlegend: false,
    connectgaps: false,
  };
}
