// Chooses the range, ticks and labels of a y-axis.

import { formatBytes, STATE_LABELS, SUFFIXES } from "./words.js";

const TIME_UNITS = [
  { from: 10_800, seconds: 3600, name: " h" },
  { from: 180, seconds: 60, name: " min" },
];

/**
 * Return a y-axis with at most about `intervals` round steps that reaches at least `floor`. Each label has its unit.
 * With `exact`, steps are added at the top until there are `intervals`.
 */
export function axisFor(kind, top, floor, bottom = 0, intervals = 4, exact = false) {
  const states = STATE_LABELS[kind];
  if (states) return { start: 0, end: states.length - 0.8, ticks: [...states.keys()], texts: states };
  const largest = Math.max(top, -bottom, floor, 1);
  const time = kind === "seconds" && TIME_UNITS.find(({ from }) => largest >= from);
  // Round sizes in their display unit. A round 2,000,000 bytes would be shown as 1.9 MiB.
  const powers = kind === "bytes" ? Math.min(4, Math.floor(Math.log2(largest) / 10)) : 0;
  const unit = time ? time.seconds : 1024 ** powers;
  const padded = kind === "share" && top <= 1 ? Math.min(top * 1.02, 1) : top * 1.02;
  const ticks = listRoundTicks(Math.max(padded, floor) / unit, bottom / unit, intervals, floor / unit > 2, exact);
  const format = (tick) => {
    if (kind === "bytes") return formatBytes(tick * unit).replace(",", "");
    const size = Math.abs(tick);
    // Labels such as "10k%" and "10k h" can't be typed into a rule.
    const isPlain = kind !== "flow" && kind in SUFFIXES;
    const largestTick = Math.max(size, ticks.at(-1));
    const number = isPlain ? formatPlain(kind === "share" ? size * 100 : size) : formatCompact(size, largestTick);
    return (tick < 0 ? "\u2212" : "") + number + (time ? time.name : (SUFFIXES[kind] ?? ""));
  };
  const values = ticks.map((tick) => tick * unit);
  return { start: values[0], end: values.at(-1), ticks: values, texts: ticks.map(format) };
}

// The axis extends below zero only for negative values.
function listRoundTicks(top, bottom, intervals, whole, exact) {
  const rough = (top - bottom) / intervals;
  const power = 10 ** Math.floor(Math.log10(rough));
  const steps = [1, 2, 2.5, 5, 10].map((factor) => factor * power);
  const step = steps.find((value) => value >= rough && (!whole || Number.isInteger(value))) ?? 1;
  const below = Math.ceil(-bottom / step - 1e-9);
  const above = Math.max(1, exact ? intervals - below : 0, Math.ceil(top / step - 1e-9));
  return Array.from({ length: above + below + 1 }, (_, i) => Number(((i - below) * step).toPrecision(12)));
}

function formatCompact(value, top) {
  if (value >= 1e9) return `${Number((value / 1e9).toPrecision(3))}G`;
  if (value >= 1e6) return `${Number((value / 1e6).toPrecision(3))}M`;
  if (value >= 1e3 && top >= 1e4) return `${Number((value / 1e3).toPrecision(3))}k`;
  return formatPlain(value);
}

function formatPlain(value) {
  return value.toLocaleString("en-US", { maximumSignificantDigits: 4 });
}
