// The Charts page: copies a permalink, exports the displayed range, and prefills the time of a note.

import { renderChartImage } from "./image.js";
import { chartsByKey } from "./charts.js";
import { copyText } from "../core/copy.js";
import { onPage } from "../core/page.js";
import { resubscribe } from "../shell/live/live.js";
import { buildRangeUrl, getRangeParams, getTimeRange } from "../core/time_range.js";
import { showToast } from "../core/toasts.js";

const RESET_LABEL_MS = 2500;

const getChart = () => chartsByKey.get("explore");

// The displayed range as absolute timestamps, for permalinks and exports.
function getFixedParams() {
  const { start, end } = getTimeRange();
  return { from: String(Math.round(start)), to: String(Math.round(end)) };
}

const buildPermalink = (link) => buildRangeUrl(getFixedParams(), link.href).href;

async function copyLink(link) {
  const label = link.querySelector("span");
  label.textContent = (await copyText(buildPermalink(link), link)) ? "Copied" : "Copy failed";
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
    link.download = `warren-${getFixedParams().from}-${getFixedParams().to}.png`;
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
  return `${getChart().figure.title}, ${formatter.format(start)} to ${formatter.format(end)} (${zone})`;
}

// Format a timestamp for a datetime-local input, in the page's time zone.
function formatInputTime(time) {
  const formatter = new Intl.DateTimeFormat("sv-SE", {
    timeZone: document.body.dataset.zone,
    dateStyle: "short",
    timeStyle: "medium",
  });
  return formatter.format(Number(time)).replace(" ", "T");
}

// A note defaults to the selected range, or to now if the chart is live. A deploy has no end time.
function prefillNoteTime() {
  const form = document.querySelector(".explore-note");
  if (!form) return;
  const { range } = getTimeRange();
  const { from, to } = getFixedParams();
  prefill(form.elements.at, range ? "" : formatInputTime(from));
  prefill(form.elements.end, range || form.elements.kind.value === "deploy" ? "" : formatInputTime(to));
}

const prefilled = new WeakMap();
function prefill(field, value) {
  if (field.value && field.value !== prefilled.get(field)) return;
  field.value = value;
  prefilled.set(field, value);
}

// The controls of an empty list appear later, with its first series.
function handleClick(event) {
  const control = event.target.closest("[data-copy-link], [data-chart-png], [data-chart-csv]");
  if (!control) return;
  if (control.matches("[data-chart-csv]")) control.href = buildPermalink(control);
  else if (control.matches("[data-chart-png]")) downloadImage(control);
  else {
    event.preventDefault();
    copyLink(control);
  }
}

// The members of a list or a sum depend on the range. If they change, live.js refreshes the page in place.
function followTimeRange() {
  const { address } = JSON.parse(document.getElementById("main").dataset.params);
  const { searchParams } = buildRangeUrl(getRangeParams(), `?${address}`);
  if (searchParams.has("top") || searchParams.has("sum")) resubscribe("page", { address: String(searchParams) });
  prefillNoteTime();
}

// A panel is saved from the URL, which has the display settings only once they are applied.
function requireAppliedDisplay(event) {
  if (!event.target.closest("[data-dialog]") || !document.querySelector("#display-form")) return;
  event.preventDefault();
  showToast("Apply your display settings first.");
  document.querySelector("#display-form [type=submit]").focus();
}

onPage((signal) => {
  const main = document.querySelector("#main[data-topic=explore]");
  if (!main) return;
  main.addEventListener("click", handleClick, { signal });
  main.addEventListener("change", ({ target }) => target.name === "kind" && prefillNoteTime(), { signal });
  main.addEventListener("input", ({ target }) => {
    if (target.closest("#display-form")) main.addEventListener("click", requireAppliedDisplay);
  });
  document.addEventListener("warren:window", followTimeRange, { signal });
  prefillNoteTime();
  // After a series is added, typing replaces the search that was kept.
  document.querySelector("#add-form [name=q][autofocus]")?.select();
});
