// Remembers this tab's time range, and adds it to the links and forms that lead to a page with the same time picker.
// See dashboard/core/time_range/carried.py. Links are changed when they are used, so it doesn't matter when they were
// rendered.

import { setCookie } from "./cookies.js";
import { onPage } from "./page.js";
import { readTabValue, saveTabValue } from "./tab_storage.js";
import {
  RANGE_PARAMS,
  buildRangeUrl,
  getChosenParams,
  getRangeParams,
  getRangeQuery,
  getTimeRange,
} from "./time_range.js";

const KEY = "time-range";
const COOKIE_SECONDS = 3;

const rangePages = new RegExp(document.body.dataset.rangePages ?? "^$");
export const isRangePage = (url) => url.origin === location.origin && rangePages.test(url.pathname);
let setsRange;
// A link with a range that this page has shown is only outdated. A link with any other range means that specific time.
let replaceable;

/** Return this tab's range as a query string, which is empty until the user chooses a range. */
export function getCarriedQuery() {
  if (!setsRange) return readTabValue(KEY);
  const params = getChosenParams();
  // Charts can't show a range with an open end.
  return params.range || (params.from && params.to) ? getRangeQuery(params) : "";
}

function remember() {
  if (!setsRange) return;
  saveTabValue(KEY, getCarriedQuery());
  replaceable.add(getRangeQuery(getRangeParams()));
}

/** Return `href` with this tab's time range, or unchanged if the range doesn't apply to it. */
export function carryRange(href) {
  if (!URL.canParse(href, location.href)) return href;
  const url = new URL(href, location.href);
  const [own, carried] = [getRangeQuery(url.search), getCarriedQuery()];
  if (!isRangePage(url) || own === carried || !replaceable.has(own)) return href;
  replaceable.add(carried);
  return buildRangeUrl(carried, url).href.slice(location.origin.length);
}

function saveForRedirect() {
  const query = getCarriedQuery();
  setCookie("warren_range", query, query ? COOKIE_SECONDS : 0);
}

function prepareLink({ target }) {
  const link = target.closest?.("a[href]:not([href^='#'], [data-preset])");
  if (!link) return;
  link.setAttribute("href", carryRange(link.getAttribute("href")));
  saveForRedirect();
}

function prepareForm({ target: form }) {
  if (form.closest("#time-popover")) return;
  // A field named "action" hides the form's property of that name.
  const action = form.getAttribute("action");
  if (action) form.setAttribute("action", carryRange(action));
  const back = form.querySelector("input[type=hidden][name=back]");
  if (back?.value) back.value = carryRange(back.value);
  saveForRedirect();
}

// The fields of a GET form replace the query string of its action.
function addRangeFields({ target: form, formData }) {
  const url = new URL(form.getAttribute("action") ?? "", location.href);
  if (form.method !== "get" || form.closest("#time-popover, dialog") || !isRangePage(url)) return;
  if (!replaceable.has(getRangeQuery(formData))) return;
  for (const name of RANGE_PARAMS) formData.delete(name);
  for (const [name, value] of new URLSearchParams(getCarriedQuery())) formData.set(name, value);
}

onPage(() => {
  setsRange = Boolean(getTimeRange()) && isRangePage(location);
  replaceable = new Set([""]);
  remember();
});
addEventListener("pageshow", remember);
document.addEventListener("warren:window", remember);
for (const type of ["click", "auxclick", "contextmenu"]) document.addEventListener(type, prepareLink, true);
document.addEventListener("submit", prepareForm, true);
document.addEventListener("formdata", addRangeFields, true);
