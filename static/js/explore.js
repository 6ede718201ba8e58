// The chart explorer: copies a permalink, keeps fields and links in sync with the time range, and exports a PNG.

import { renderChartImage } from "./chart_image.js";
import { chartsByKey } from "./charts.js";
import { copyText } from "./copy.js";
import { getTimeRange } from "./time_range.js";
import { showToast } from "./toasts.js";

const RESET_LABEL_MS = 2500;

const getChart = () => chartsByKey.get("explore");

// The displayed range as absolute timestamps, for permalinks and exports.
function getRangeParams() {
  const { start, end } = getTimeRange();
  return { from: String(Math.round(start)), to: String(Math.round(end)) };
}

function buildRangeUrl(link) {
  const url = new URL(link.href);
  for (const name of ["range", "from", "to"]) url.searchParams.delete(name);
  for (const [name, value] of Object.entries(getRangeParams())) url.searchParams.set(name, value);
  return url.href;
}

async function copyLink(event) {
  event.preventDefault();
  const link = event.currentTarget;
  const label = link.querySelector("span");
  label.textContent = (await copyText(buildRangeUrl(link), link)) ? "Copied" : "Copy failed";
  setTimeout(() => {
    label.textContent = "Copy link";
  }, RESET_LABEL_MS);
}

async function downloadImage(button) {
  button.setAttribute("aria-busy", "true");
  try {
    const url = await renderChartImage(getChart(), formatTitle());
    const link = document.createElement("a");
    link.href = url;
    link.download = `warren-${getRangeParams().from}-${getRangeParams().to}.png`;
    link.click();
  } catch (error) {
    showToast(`Could not create the image. ${error.message}`);
  } finally {
    button.removeAttribute("aria-busy");
  }
}

function formatTitle() {
  const { start, end } = getTimeRange();
  const zone = getChart().zone;
  const formatter = new Intl.DateTimeFormat("en-US", {
    timeZone: zone,
    day: "numeric",
    month: "short",
    year: "numeric",
    hour: "2-digit",
    minute: "2-digit",
    second: "2-digit",
    hourCycle: "h23",
  });
  return `${formatter.format(start)} to ${formatter.format(end)} (${zone})`;
}

// Format a timestamp for a datetime-local input, in the page's time zone.
function formatInputTime(time) {
  const formatter = new Intl.DateTimeFormat("sv-SE", {
    timeZone: getChart().zone,
    dateStyle: "short",
    timeStyle: "medium",
  });
  return formatter.format(Number(time)).replace(" ", "T");
}

// A note defaults to the selected range, or to now if the chart is live. A deploy has no end time.
function prefillNoteTime() {
  const form = document.querySelector(".explore-note");
  if (!getChart() || !form) return;
  const { range } = getTimeRange();
  const { from, to } = getRangeParams();
  prefill(form.elements.at, range ? "" : formatInputTime(from));
  prefill(form.elements.end, range || form.elements.kind.value === "deploy" ? "" : formatInputTime(to));
}

const prefilled = new WeakMap();
function prefill(field, value) {
  if (field.value && field.value !== prefilled.get(field)) return;
  field.value = value;
  prefilled.set(field, value);
}

// Links and forms that return to this chart, such as to add a series or a note, preserve the time range.
function propagateRange() {
  const { range } = getTimeRange();
  const params = range ? { range } : getRangeParams();
  const addRange = (href) => {
    const url = new URL(href, location.href);
    for (const name of ["range", "from", "to"]) url.searchParams.delete(name);
    for (const [name, value] of Object.entries(params)) url.searchParams.set(name, value);
    return `${url.pathname}${url.search}${url.hash}`;
  };
  for (const part of document.querySelectorAll("[data-keeps-window]")) {
    for (const link of part.querySelectorAll("a[href]")) {
      if (new URL(link.href).pathname === location.pathname) link.setAttribute("href", addRange(link.href));
    }
    for (const form of part.querySelectorAll("form")) {
      if (form.method === "post") form.setAttribute("action", addRange(form.action));
      else setHiddenRangeFields(form, params);
    }
  }
}

function setHiddenRangeFields(form, params) {
  for (const name of ["range", "from", "to"]) form.querySelector(`input[type=hidden][name=${name}]`)?.remove();
  for (const [name, value] of Object.entries(params)) {
    const field = document.createElement("input");
    Object.assign(field, { type: "hidden", name, value });
    form.append(field);
  }
}

document.querySelector("[data-copy-link]")?.addEventListener("click", copyLink);
document.querySelector("[data-chart-png]")?.addEventListener("click", (event) => downloadImage(event.currentTarget));
document.querySelector("[data-chart-csv]")?.addEventListener("click", (event) => {
  event.currentTarget.href = buildRangeUrl(event.currentTarget);
});
document.querySelector(".explore-note")?.elements.kind.addEventListener("change", prefillNoteTime);
for (const event of ["warren:window", "htmx:afterSettle"]) {
  document.addEventListener(event, () => {
    propagateRange();
    prefillNoteTime();
  });
}
prefillNoteTime();
