// The time picker's buttons and popover. The server parses and formats all times (dashboard/core/time_range/views.py).

import { getCarriedQuery, isRangePage } from "./carried_range.js";
import { visit } from "./navigation/visit.js";
import { onPage } from "./page.js";
import { readTabValue, saveTabValue } from "./tab_storage.js";
import {
  advanceLiveRange,
  buildRangeUrl,
  followLive,
  getNow,
  getRangeParams,
  getTimeRange,
  setFixedRange,
} from "./time_range.js";

const FOCUS_KEY = "time-picker-focus";

let popover;
let presets;
let renderedLabel;
// A live update can replace the buttons, so they are looked up each time.
const getButtons = () => [...document.querySelectorAll("#time-picker button")];
const getLabel = () => document.querySelector("[data-time-label]");
const getField = (name) => document.getElementById(`time-${name}`);

/** Move the start and the end by fractions of the range's length, but not into the future. */
function move(startShift, endShift) {
  advanceLiveRange(getNow());
  const { start, end } = getTimeRange();
  const length = end - start;
  const until = Math.min(end + length * endShift, getNow());
  setFixedRange({ start: until - length * (1 + endShift - startShift), end: until });
}

function zoomOut() {
  const { range, span } = getTimeRange();
  const longer = range && presets.find(({ dataset }) => Number(dataset.span) > span);
  if (longer) visit(buildRangeUrl({ range: longer.dataset.preset }));
  else move(-0.5, 0.5);
}

const ACTIONS = {
  earlier: () => move(-0.5, -0.5),
  later: () => move(0.5, 0.5),
  out: zoomOut,
  toggle: () => (getTimeRange().range ? setFixedRange(getTimeRange()) : followLive()),
};

/** Return `{ params, label, fields }` for a valid range, and otherwise `{ errors }` by field name. */
async function describeRange(params) {
  const fail = (message) => ({ errors: { [Object.keys(params).at(-1)]: message } });
  try {
    const response = await fetch(buildRangeUrl(params, popover.dataset.url), { headers: { "HX-Request": "true" } });
    if (response.status === 401) return fail("Your session has expired. Reload the page to sign in.");
    return response.ok ? await response.json() : fail(`Warren returned error ${response.status}. Try again.`);
  } catch {
    return fail("Warren is not responding. Try again.");
  }
}

function showErrors(errors) {
  for (const field of popover.querySelectorAll(".input")) {
    const message = errors[field.name] ?? "";
    Object.assign(document.getElementById(`${field.id}-error`), { textContent: message, hidden: !message });
    field.ariaInvalid = message ? "true" : null;
  }
  popover.querySelector("[aria-invalid]")?.focus();
}

async function applyForm(event) {
  event.preventDefault();
  const fields = [...event.target.querySelectorAll(".input")];
  const { params, errors } = await describeRange(Object.fromEntries(fields.map(({ name, value }) => [name, value])));
  if (!fields[0].isConnected) return;
  showErrors(errors ?? {});
  if (errors) return;
  popover.hidePopover();
  visit(buildRangeUrl(params));
}

async function showRange() {
  const shown = getTimeRange();
  const picker = document.getElementById("time-picker");
  picker.toggleAttribute("data-fixed", !shown.range);
  markTopBar();
  picker.querySelector(".time__problem")?.remove();
  for (const action of ["earlier", "later", "out"]) {
    const isDisabled = action === "later" ? Boolean(shown.range) : shown.range === "all";
    picker.querySelector(`[data-time-action=${action}]`).disabled = isDisabled;
  }
  for (const link of presets) link.ariaCurrent = link.dataset.preset === shown.range ? "true" : null;
  const { label = "Fixed range", fields } = shown.range
    ? { label: renderedLabel }
    : await describeRange({ ...getRangeParams(), open_ended: "1" });
  if (shown !== getTimeRange()) return;
  getLabel().textContent = label;
  for (const field of [getField("from"), getField("to")]) {
    if (field !== document.activeElement) field.value = fields?.[field.name] ?? field.defaultValue;
  }
  showErrors({});
}

function markTopBar() {
  const isFixed = Boolean(document.querySelector("#time-picker[data-fixed]"));
  document.querySelector(".shell").toggleAttribute("data-fixed-range", isFixed);
}

function prepareToOpen() {
  // Filters can change the URL without loading a page.
  for (const link of presets) link.href = buildRangeUrl({ range: link.dataset.preset });
  const focused = presets.find((link) => link.ariaCurrent) ?? presets[0];
  for (const link of presets) link.autofocus = link === focused;
  const offer = popover.querySelector("[data-carried-range]");
  offer.hidden = isRangePage(location) || !getCarriedQuery();
  offer.href = buildRangeUrl(getCarriedQuery());
}

function movePresetFocus(event) {
  const index = presets.indexOf(event.target);
  const next = { ArrowDown: index + 1, ArrowUp: index - 1, Home: 0, End: -1 }[event.key];
  if (index < 0 || next === undefined) return;
  event.preventDefault();
  presets.at(next % presets.length).focus();
}

function addCalendar(button) {
  const { previousElementSibling: field, nextElementSibling: calendar } = button;
  button.addEventListener("click", () => {
    calendar.value = field.value.match(/^\d{4}-\d\d-\d\d/)?.[0] ?? "";
    calendar.showPicker();
  });
  calendar.addEventListener("change", () => {
    const time = field.value.match(/\d\d?:\d\d(:\d\d)?/)?.[0] ?? "";
    field.value = calendar.value && `${calendar.value} ${time}`.trim();
    field.focus();
  });
}

// Many changes load a new page. Keyboard users continue on the button that they used.
function saveFocus(pathname) {
  const focused = document.querySelector(":focus-visible");
  const button = popover.contains(focused) ? getLabel()?.parentElement : focused;
  saveTabValue(FOCUS_KEY, `${pathname} ${getButtons().indexOf(button)}`);
}

function restoreFocus() {
  const [path, index] = readTabValue(FOCUS_KEY).split(" ");
  if (path === location.pathname) getButtons()[index]?.focus();
  saveTabValue(FOCUS_KEY, "");
}

document.addEventListener("click", ({ target }) => {
  ACTIONS[target.closest?.("[data-time-action]")?.dataset.timeAction]?.();
});

onPage((signal) => {
  popover = document.getElementById("time-popover");
  presets = [...(popover?.querySelectorAll("[data-preset]") ?? [])];
  if (!popover) return;
  renderedLabel = getLabel()?.textContent;
  markTopBar();
  restoreFocus();
  const { pathname } = location;
  addEventListener("pagehide", () => saveFocus(pathname), { signal });
  signal.addEventListener("abort", () => saveFocus(pathname));
  document.addEventListener("warren:window", showRange, { signal });
  popover.addEventListener("beforetoggle", prepareToOpen);
  popover.addEventListener("submit", applyForm);
  popover.addEventListener("keydown", movePresetFocus);
  popover.querySelectorAll("[data-calendar]").forEach(addCalendar);
});
