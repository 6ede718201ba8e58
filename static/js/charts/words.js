// Formats numbers and durations for charts. The output must match brokers/core/text/formats.py.

import { duration } from "../core/duration.js";

const integer = new Intl.NumberFormat("en-US", { maximumFractionDigits: 0 });
const decimal = new Intl.NumberFormat("en-US", { minimumFractionDigits: 1, maximumFractionDigits: 1 });

export function formatCount(value) {
  if (Math.abs(value) < 1e7) return integer.format(value);
  const millions = value / 1e6;
  return `${millions < 99.95 ? decimal.format(millions) : integer.format(millions)} M`;
}

export function formatRate(value) {
  if (value === 0) return "0";
  if (value < 0.01) return "<0.01";
  if (value < 0.095) return value.toFixed(2);
  return value < 99.95 ? decimal.format(value) : integer.format(value);
}

export function formatBytes(bytes) {
  let value = bytes;
  for (const unit of ["B", "KiB", "MiB", "GiB"]) {
    if (Math.abs(value) < 1023.5)
      return `${unit === "B" || Math.abs(value) >= 9.95 ? integer.format(value) : decimal.format(value)} ${unit}`;
    value /= 1024;
  }
  return `${Math.abs(value) < 9.95 ? decimal.format(value) : integer.format(value)} TiB`;
}

function formatSeconds(value) {
  if (value > 0 && value < 0.05) return "<0.1 s";
  if (Math.abs(value) < 9.95) return value === 0 ? "0 s" : `${value.toFixed(1)} s`;
  return value < 0 ? `${integer.format(value)} s` : duration(Math.round(value));
}

function formatPercent(value) {
  const percent = value * 100;
  if (percent > 0 && percent < 0.05) return "<0.1%";
  if (percent >= 99.5 && percent < 100) return `${decimal.format(Math.min(percent, 99.9))}%`;
  return `${(value !== 0 && Math.abs(percent) < 9.95 ? decimal : integer).format(percent)}%`;
}

// Fractional gauge values, such as averages, keep one decimal place below 100.
const formatGauge = (value) =>
  Number.isInteger(value) || Math.abs(value) >= 99.95 ? formatCount(value) : decimal.format(value);

// States are numeric codes, and higher is worse. They are defined in brokers/metrics/registry.py.
export const STATE_LABELS = {
  consumer_state: ["idle", "ok", "falling behind", "limited by prefetch", "stalled", "no consumers"],
  failure_state: ["none", "messages expiring", "redelivery loop", "failing"],
  lag_source: ["counters", "message timestamp", "stream offsets", "at least", "about"],
};
const createLabelFormatter = (labels) => (value) => labels[Math.round(value)] ?? String(value);

export const SUFFIXES = { flow: "/s", seconds: " s", share: "%", milliseconds: " ms", multiple: "×" };

const FORMATTERS = {
  milliseconds: (value) => `${formatRate(value)} ms`,
  multiple: (value) => `${formatRate(value)}×`,
  flow: (value) => `${value < 0 ? `\u2212${formatRate(-value)}` : formatRate(value)}/s`,
  bytes: formatBytes,
  seconds: formatSeconds,
  share: formatPercent,
  consumer_state: createLabelFormatter(STATE_LABELS.consumer_state),
  failure_state: createLabelFormatter(STATE_LABELS.failure_state),
  lag_source: createLabelFormatter(STATE_LABELS.lag_source),
};
export const formatter = (axis) => FORMATTERS[axis] ?? formatGauge;

// Stop Plotly from interpreting text as its pseudo-HTML (<b>, <a href>, <br>, entities).
export const escapeHtml = (text) => String(text).replace(/&/g, "&amp;").replace(/</g, "&lt;").replace(/>/g, "&gt;");
