// Builds a chart's Plotly data and layout from its definition, points, time range and theme. Nothing is drawn here.

import { toAxisTime, withAlpha, getYValues, stackValues, buildTraces } from "./chart_traces.js";
import { getUtcOffset, formatter, escapeHtml, formatBytes } from "./chart_words.js";

const END_LABELS_MIN_WIDTH = 460;
const GAP_INTERVALS = 2.5;
const SIX_HOURS = 216e5;

/**
 * Return a function that gives the UTC offset, in ms, to add to a timestamp on the time axis.
 *
 * When daylight saving time ends, local time jumps back and lines would double back too. A short time range avoids this
 * by using the offset at its end throughout. In a longer range that would put most points an hour off, so there the
 * lines do double back.
 */
export function offsetIn(zone, { start, end }) {
  const clockSetBack = end - start <= SIX_HOURS && getUtcOffset(zone, start) > getUtcOffset(zone, end);
  return (at) => getUtcOffset(zone, clockSetBack ? end : at);
}

/**
 * Return `data` and `layout` for Plotly, plus the input for paintBands(): `theme`, and the axis times in ms of the
 * points (`x`) and of the range's start and end (`ends`). With `bands`, `data` includes the bands, for image export.
 */
export function figureOf(chart, timeRange, { bands = false } = {}) {
  const { element, figure, points, zone } = chart;
  const theme = getTheme(figure);
  const width = element.clientWidth;
  const height = element.clientHeight;
  // Plotly doesn't support time zones, so shift timestamps by the UTC offset and display them as UTC.
  const offset = offsetIn(zone, timeRange);
  const onAxis = (at) => at + offset(at);
  const toAxis = (at) => toAxisTime(onAxis(at));
  chart.said ??= new Map();
  chart.fromAxis = (value) => {
    const shown = typeof value === "number" ? value : Date.parse(`${String(value).replace(" ", "T").slice(0, 23)}Z`);
    const rough = shown - offset(shown);
    return shown - offset(rough);
  };
  const hasEndLabels = width >= END_LABELS_MIN_WIDTH && figure.ends;
  const right = hasEndLabels
    ? measureEndLabels(figure, theme)
    : figure.right
      ? (AXIS_WIDTHS[figure.right] ?? 46) + 12
      : 10;
  const leftAxis = computeAxis(figure, points, timeRange, false);
  const gaps = findGaps(chart, timeRange);
  const plot = { left: AXIS_WIDTHS[figure.axis] ?? 46, right, top: 10, bottom: 24, width, height };
  chart.plot = plot;
  const marks = chart.marks ?? [];
  const gapLabels = new Set(figure.traces.map((trace) => trace.missing));
  const gapLabel = (gapLabels.size === 1 && [...gapLabels][0]) || "unknown";
  const layout = {
    width,
    height,
    autosize: false,
    showlegend: false,
    uirevision: "held",
    separators: ".,",
    margin: { l: plot.left, r: right, t: plot.top, b: plot.bottom, pad: 0 },
    paper_bgcolor: "rgba(0,0,0,0)",
    plot_bgcolor: "rgba(0,0,0,0)",
    font: { family: theme.font, size: 11, color: theme.axis },
    dragmode: matchMedia("(pointer: coarse)").matches ? false : "zoom",
    hovermode: "x unified",
    hoverdistance: 40,
    hoverlabel: {
      bgcolor: theme.raised,
      bordercolor: theme.lineStrong,
      font: { family: theme.font, size: 12, color: theme.text },
      align: "left",
    },
    xaxis: buildXAxis(timeRange, onAxis, theme, plot),
    yaxis: buildYAxis(leftAxis, theme),
    shapes: [
      ...gaps.flatMap((gap) => buildGapShapes(gap, toAxis, theme)),
      ...marks.flatMap((mark) => buildMarkerShapes(mark, timeRange, toAxis, theme)),
    ],
    annotations: [
      ...gaps
        .filter(
          (gap) =>
            ((gap.end - gap.start) / (timeRange.end - timeRange.start)) * (width - 150) > 8 * gapLabel.length + 2,
        )
        .map((gap) => buildGapLabel(gap, gapLabel, toAxis, theme)),
      ...(hasEndLabels ? buildEndLabels(figure, points, theme, leftAxis.end, plot) : []),
    ],
  };
  if (figure.right) {
    const rightAxis = buildYAxis(computeAxis(figure, points, timeRange, true), theme);
    layout.yaxis2 = { ...rightAxis, overlaying: "y", side: "right", showgrid: false, zeroline: false };
  }
  const x = points.times.map(onAxis);
  return {
    data: buildTraces(chart, theme, x, { bands }),
    layout,
    theme,
    x,
    ends: [onAxis(timeRange.start), onAxis(timeRange.end)],
  };
}

// Space for y-axis labels, in px. Sizes and durations are wider than counts.
const AXIS_WIDTHS = { bytes: 62, seconds: 58, consumer_state: 112, failure_state: 112, lag_source: 112 };

function computeAxis(figure, points, timeRange, right) {
  const axisTraces = figure.traces.filter((trace) => Boolean(trace.right) === right);
  const { top, bottom } = findValueRange(figure, axisTraces, points, timeRange);
  return axisFor(right ? figure.right : figure.axis, top, right ? figure.right_floor : figure.floor, bottom);
}

const TIME_UNITS = [
  { from: 10_800, seconds: 3600, name: "h" },
  { from: 180, seconds: 60, name: "min" },
];

/** Return a y-axis with round ticks and their labels. Durations are in seconds, minutes or hours. */
export function axisFor(kind, top, floor, bottom = 0) {
  const time = kind === "seconds" && TIME_UNITS.find(({ from }) => Math.max(top, -bottom) >= from);
  // Round sizes in their display unit. A round 2,000,000 bytes would be shown as 1.9 MiB.
  const powers =
    kind === "bytes" ? Math.max(0, Math.min(4, Math.floor(Math.log2(Math.max(top, -bottom, floor, 1)) / 10))) : 0;
  const unit = time ? time.seconds : 1024 ** powers;
  const axis = computeNiceAxis(top / unit, floor / unit, bottom / unit);
  const format = TICK_FORMATTERS[kind] ?? formatCompact;
  const texts = axis.ticks.map((tick) => (time ? `${tick.toLocaleString("en-US")} ${time.name}` : format(tick * unit)));
  return { start: axis.start * unit, end: axis.end * unit, ticks: axis.ticks.map((tick) => tick * unit), texts };
}

function buildYAxis(axis, theme) {
  return {
    range: [axis.start, axis.end],
    fixedrange: true,
    tickmode: "array",
    tickvals: axis.ticks,
    ticktext: axis.texts,
    ticklabeloverflow: "allow",
    gridcolor: theme.grid,
    zeroline: true,
    zerolinecolor: theme.lineStrong,
    rangemode: "tozero",
    showline: false,
    ticks: "",
    automargin: false,
  };
}

// Cache each chart's colors, because resolving them forces a style recalculation of the whole page.
const themes = new Map();

/** Call this when the theme changes, so that colors and fonts are read again. */
export const clearThemeCache = () => themes.clear();

function getTheme(figure) {
  if (!themes.has(figure)) themes.set(figure, readTheme(figure));
  return themes.get(figure);
}

function readTheme(figure) {
  const style = getComputedStyle(document.documentElement);
  const read = (token) => style.getPropertyValue(token).trim();
  const readColor = (token) => resolveColor(read(token));
  return {
    font: getComputedStyle(document.body).fontFamily,
    axis: read("--s-axis"),
    grid: read("--s-grid"),
    lineStrong: readColor("--c-line-strong"),
    lineInput: readColor("--c-line-input"),
    raised: readColor("--c-raised"),
    sunken: readColor("--c-sunken"),
    text: readColor("--c-text"),
    text2: readColor("--c-text-2"),
    surface: readColor("--c-surface"),
    usual: readColor("--c-notice"),
    marks: { incident: readColor("--c-critical"), note: readColor("--c-text-2") },
    traces: Object.fromEntries(figure.traces.map((trace) => [trace.metric, readColor(trace.token)])),
  };
}

// A custom property that isn't registered as a color is returned unresolved, including any light-dark(). Apply it to a
// hidden element to have the browser resolve it.
const probe = document.createElement("span");
function resolveColor(text) {
  if (!/light-dark|color-mix|var\(/.test(text)) return text;
  if (!probe.isConnected) {
    probe.hidden = true;
    document.body.append(probe);
  }
  probe.style.color = text;
  return getComputedStyle(probe).color;
}

// The lowest and highest values that the traces plot within the time range.
function findValueRange(figure, axisTraces, points, timeRange) {
  let top = 0;
  let bottom = 0;
  const inside = points.times.map((at) => at >= timeRange.start && at <= timeRange.end);
  for (const trace of axisTraces) {
    for (const column of [
      getYValues(figure, trace, points),
      ...["low", "high", "then", "usual-high"].map((part) => points.values[`${trace.metric}:${part}`] ?? []),
    ]) {
      for (let at = 0; at < column.length; at += 1) {
        const value = column[at];
        if (value === null || !inside[at]) continue;
        if (value > top) top = value;
        else if (value < bottom) bottom = value;
      }
    }
  }
  return { top, bottom };
}

// About five round ticks, the last one above the maximum. The axis extends below zero only for negative values.
export function computeNiceAxis(top, floor, bottom = 0) {
  const span = Math.max(top * 1.02, floor) - Math.min(0, bottom * 1.02);
  const rough = span / 4;
  const power = 10 ** Math.floor(Math.log10(rough));
  const step =
    [1, 2, 2.5, 5, 10]
      .map((factor) => factor * power)
      .find((value) => value * 4 >= span && (floor < 2 || value >= 1)) ?? 10 * power;
  const spacing = floor > 2 ? Math.ceil(step) : step;
  const below = bottom < 0 ? Math.ceil(-bottom / spacing - 1e-9) : 0;
  const above = Math.max(1, Math.ceil(Math.max(top * 1.02, floor) / spacing - 1e-9));
  const ticks = Array.from({ length: above + below + 1 }, (_, i) => Number(((i - below) * spacing).toPrecision(12)));
  return { start: -below * spacing, end: above * spacing, ticks };
}

const TICK_FORMATTERS = {
  bytes: formatBytes,
  seconds: (value) => `${value.toLocaleString("en-US")} s`,
  share: formatter("share"),
  consumer_state: formatter("consumer_state"),
  failure_state: formatter("failure_state"),
  lag_source: formatter("lag_source"),
};

function formatCompact(value) {
  if (value < 0) return `\u2212${formatCompact(-value)}`;
  if (value >= 1e9) return `${Number((value / 1e9).toPrecision(3))}G`;
  if (value >= 1e6) return `${Number((value / 1e6).toPrecision(3))}M`;
  if (value >= 1e4) return `${Number((value / 1e3).toPrecision(3))}k`;
  return value.toLocaleString("en-US");
}

function buildXAxis(timeRange, onAxis, theme, { left, right, width }) {
  const length = timeRange.end - timeRange.start;
  const ticks = Math.max(2, Math.min(7, Math.floor((width - 150) / 84) || 2));
  const steps = [
    5e3, 1e4, 15e3, 3e4, 6e4, 12e4, 3e5, 6e5, 9e5, 18e5, 36e5, 72e5, 108e5, 216e5, 432e5, 864e5, 1728e5, 6048e5, 2592e6,
  ];
  const step = steps.find((candidate) => length / candidate <= ticks + 0.1) ?? 7776e6;
  const [start, end] = [onAxis(timeRange.start), onAxis(timeRange.end)];
  // Omit labels that would overflow the chart. Plotly could do this, but would measure every label on every redraw.
  const overflows = (at) => ((end - at) / (end - start)) * (width - left - right) + right < HALF_LABEL;
  const times = [];
  for (let at = Math.ceil(start / step) * step; at <= end; at += step) if (!overflows(at)) times.push(at);
  const showDates = length > 864e5 * 1.5;
  return {
    type: "date",
    range: [toAxisTime(start), toAxisTime(end)],
    tickmode: "array",
    tickvals: times.map(toAxisTime),
    ticktext: times.map((at) => formatTimeTick(at, step, showDates)),
    ticklabeloverflow: "allow",
    showgrid: false,
    zeroline: false,
    ticks: "",
    hoverformat: length > 864e5 ? "%-d %b %H:%M:%S" : "%H:%M:%S",
    showspikes: true,
    spikemode: "across",
    spikesnap: "hovered data",
    spikethickness: 1,
    spikecolor: theme.text2,
    spikedash: "solid",
    fixedrange: false,
  };
}

// Half the width of the widest x-axis label, in px.
const HALF_LABEL = 24;

function formatTimeTick(at, step, showDates) {
  const date = new Date(at);
  const pad = (number) => String(number).padStart(2, "0");
  const time = `${pad(date.getUTCHours())}:${pad(date.getUTCMinutes())}`;
  if (step < 6e4) return `${time}:${pad(date.getUTCSeconds())}`;
  const day = `${date.getUTCDate()} ${date.toLocaleString("en-GB", { month: "short", timeZone: "UTC" })}`;
  if (step >= 864e5) return day;
  return showDates && time === "00:00" ? day : time;
}

// Find the periods in which no line has data: within the history, before its first point and after its last.
export function findGaps(chart, timeRange) {
  const { points, figure, cadence } = chart;
  const limit = GAP_INTERVALS * Math.max(cadence, timeRange.step);
  const known = points.times.flatMap((_, index) =>
    figure.traces.some((trace) => (points.values[trace.metric]?.[index] ?? null) !== null) ? [index] : [],
  );
  const inside = known.filter(
    (index) => points.times[index] >= timeRange.start && points.times[index] <= timeRange.end,
  );
  const edges = [known.findLast((index) => points.times[index] < timeRange.start) ?? -1, ...inside];
  const timeOf = (index) => (index < 0 ? -Infinity : points.times[index]);
  const gaps = [];
  for (let index = 1; index < edges.length; index += 1) {
    const [from, to] = [edges[index - 1], edges[index]];
    // Adjacent points never form a gap, however far apart they are. The poll interval may have been longer at the time,
    // and the server doesn't report that as a gap.
    const hasMissingPoints = from < 0 || to > from + 1;
    if (hasMissingPoints && timeOf(to) - timeOf(from) > limit)
      gaps.push({ start: Math.max(timeRange.start, timeOf(from)), end: timeOf(to) });
  }
  const newest = timeOf(edges.at(-1));
  if (timeRange.end - newest > limit) gaps.push({ start: Math.max(timeRange.start, newest), end: timeRange.end });
  return gaps.filter((gap) => gap.end - gap.start > limit / GAP_INTERVALS).slice(-60);
}

function buildGapShapes(gap, toAxis, theme) {
  const [x0, x1] = [toAxis(gap.start), toAxis(gap.end)];
  const fullHeight = { xref: "x", yref: "paper", y0: 0, y1: 1, layer: "below" };
  const edge = { color: theme.lineInput, width: 1, dash: "2px,3px" };
  return [
    { ...fullHeight, type: "rect", x0, x1, fillcolor: theme.sunken, line: { width: 0 } },
    { ...fullHeight, type: "line", x0, x1: x0, line: edge },
    { ...fullHeight, type: "line", x0: x1, x1, line: edge },
  ];
}

// A timeline marker: a vertical line for an instant, or a shaded band with edges for a period.
function buildMarkerShapes(mark, timeRange, toAxis, theme) {
  const end = mark.end ?? mark.at;
  if (end < timeRange.start || mark.at > timeRange.end) return [];
  const color = theme.marks[mark.kind] ?? theme.text2;
  const fullHeight = { xref: "x", yref: "paper", y0: 0, y1: 1, layer: "below" };
  const edge = (at) => ({
    ...fullHeight,
    type: "line",
    x0: toAxis(at),
    x1: toAxis(at),
    line: { color, width: 1, dash: "3px,3px" },
  });
  if (mark.end === null) return [edge(mark.at)];
  const inside = {
    ...fullHeight,
    type: "rect",
    x0: toAxis(Math.max(mark.at, timeRange.start)),
    x1: toAxis(Math.min(end, timeRange.end)),
  };
  return [
    { ...inside, fillcolor: withAlpha(color, 0.1), line: { width: 0 } },
    edge(mark.at),
    ...(end === Infinity ? [] : [edge(end)]),
  ];
}

function buildGapLabel(gap, text, toAxis, theme) {
  return {
    x: toAxis((gap.start + gap.end) / 2),
    y: 0.5,
    xref: "x",
    yref: "paper",
    text,
    showarrow: false,
    font: { family: theme.font, size: 11, color: theme.text2 },
  };
}

// Label the end of each line with its name and last value. Labels that would overlap are moved apart.
function buildEndLabels(figure, points, theme, top, plot) {
  const format = formatter(figure.axis);
  const plotHeight = plot.height - plot.top - plot.bottom;
  const ends = [];
  for (const trace of figure.traces) {
    const values = points.values[trace.metric] ?? [];
    const value = values.at(-1) ?? null;
    if (value === null) continue;
    const level = trace.stacked ? stackValues(figure, trace, points).at(-1) : value;
    if (level === null) continue;
    // On a long time range, the last point is an average.
    const latest = points.values[`${trace.metric}:latest`]?.at(-1) ?? value;
    ends.push({ trace, text: format(latest).replace("/s", ""), y: plotHeight - (level / top) * plotHeight });
  }
  ends.sort((a, b) => a.y - b.y);
  const height = 15;
  for (let index = 1; index < ends.length; index += 1)
    ends[index].y = Math.max(ends[index].y, ends[index - 1].y + height);
  for (let index = ends.length - 1; index >= 0; index -= 1) {
    ends[index].y = Math.min(ends[index].y, plotHeight - (ends.length - 1 - index) * height);
  }
  // Use three annotations per line, because a single multicolored one needs inline styles, which the CSP blocks.
  return ends.flatMap(({ trace, text, y }) => {
    const label = (shown, color, xshift) => ({
      x: 1,
      xref: "paper",
      xanchor: "left",
      xshift,
      y: 1,
      yref: "paper",
      yanchor: "middle",
      yshift: -y,
      showarrow: false,
      borderpad: 0,
      text: escapeHtml(shown),
      font: { family: theme.font, size: 11, color },
    });
    const valueWidth = measureText(`${text}\u00a0`, theme.font);
    return [
      label("—", theme.traces[trace.metric], 7),
      label(text, theme.text, 22),
      label(abbreviate(trace.name), theme.text2, 23 + valueWidth),
    ];
  });
}

// The width needed for a five-digit value with its unit, followed by the longest line name.
function measureEndLabels(figure, theme) {
  const widths = figure.traces.map((trace) => measureText(abbreviate(trace.name), theme.font));
  return Math.max(
    104,
    23 + measureText(`${formatter(figure.axis)(12345).replace("/s", "")}\u00a0`, theme.font) + Math.max(...widths),
  );
}

const textContext = document.createElement("canvas").getContext("2d");
function measureText(text, font) {
  textContext.font = `11px ${font}`;
  return Math.ceil(textContext.measureText(text).width);
}

const abbreviate = (name) =>
  ({
    unacknowledged: "unacked",
    "connections opened": "conn. opened",
    "connections closed": "conn. closed",
    "channels opened": "ch. opened",
    "channels closed": "ch. closed",
  })[name] ?? name;
