// `data-dialog` on a link, form or submit button shows the response in a modal dialog over the current page. Forms in
// the dialog submit in place. A link with `data-dialog="inside"` does so only from within a dialog.
// A redirect means success and ends the dialog. See dashboard/core/in_place.py.

import { carryRange } from "./carried_range.js";
import { getDialog, showError, showPage } from "./dialog_view.js";
import { merge } from "./merge.js";
import { revisit, visit } from "./navigation/visit.js";
import { getPageSignal, onPage } from "./page.js";
import { isOtherVersion } from "./page_assets.js";
import { UNCERTAIN, canShow, describeFailure, getLabel, isSignIn, watchSubmission } from "./submissions.js";

let busy = null;
// Signing in again replaces the CSRF token.
let tokenMayBeStale = false;
// False for an action that removes the messages, whose link has `data-discards-peek`.
let keepsPeek = true;

const isCancel = (button) => button.matches("[data-cancel]");
const parse = (html) => new DOMParser().parseFromString(html, "text/html");

/** Send a GET, which ends with the page, or a POST of `body`, which always finishes. */
async function request(url, body) {
  const headers = { Accept: "text/html", "Warren-Dialog": location.pathname + location.search };
  const options = body ? { method: "POST", body } : { signal: getPageSignal() };
  const response = await fetch(url, { ...options, headers, cache: "no-store" });
  const redirect = response.status === 204 && response.headers.get("Location");
  return { status: response.status, url: response.url, html: await response.text(), redirect };
}

/** Return whether `url` and `other` are the same page, ignoring parameters that only `other` has, such as filters. */
function isPage(url, other) {
  const { pathname, searchParams } = new URL(other);
  return url.pathname === pathname && [...url.searchParams].every(([name, value]) => searchParams.get(name) === value);
}

/** Follow a redirect. If it has the same target as the dialog's Cancel link, stay on the current page instead. */
async function finish(url) {
  const cancel = [...(getDialog()?.querySelectorAll("a.btn[href]") ?? [])].find(isCancel);
  const stays = isPage(url, location.href) || (cancel && url.href === cancel.href);
  if (stays && keepsPeek && (await updateAroundPeek())) return reset();
  const wasCanceled = await (stays ? revisit() : visit(carryRange(url.href)));
  if (wasCanceled) reset();
}

/** Update the page, except for its peeked messages. Returns false if it has none, or couldn't be fetched. */
async function updateAroundPeek() {
  const url = document.getElementById("peeked")?.dataset.pageUrl;
  if (!url) return false;
  const signal = getPageSignal();
  const response = await fetch(url, { headers: { Accept: "text/html" }, cache: "no-store" }).catch(console.warn);
  const fresh = response?.ok && parse(await response.text()).querySelector("#main:has(#peeked)");
  if (signal.aborted) return true;
  if (!fresh) return false;
  document.getElementById("results")?.remove();
  merge(document.getElementById("main"), fresh);
  return true;
}

function reset() {
  setBusy(null);
  getDialog()?.close();
}

async function refreshToken(body) {
  const response = await request(location.href);
  const headers = response.status === 200 && parse(response.html).body.getAttribute("hx-headers");
  if (headers) body.set("csrfmiddlewaretoken", JSON.parse(headers)["X-CSRFToken"]);
}

/** Return true if the browser is leaving the page. */
async function handleResponse(response, title, isPost) {
  if (response.redirect) {
    const url = new URL(response.redirect, response.url);
    if (!isSignIn(url)) {
      finish(url);
      return true;
    }
    tokenMayBeStale = true;
    const link = Object.assign(document.createElement("a"), { href: url.pathname, target: "_blank" });
    link.textContent = "Sign in";
    showError(title, "Your session has expired. ", link, " in a new tab, then try again here.");
    return false;
  }
  const page = parse(response.html);
  if (response.status === 200 && !isPost && !getDialog() && isOtherVersion(page)) {
    location.assign(response.url);
    return true;
  }
  if (canShow(response.status, page)) {
    await showPage(page, response.url);
  } else {
    tokenMayBeStale ||= response.status === 403;
    showError(title, describeFailure(response.status, page, isPost));
  }
  return false;
}

function setBusy(elements) {
  for (const element of busy ?? []) element.ariaBusy = null;
  busy = elements;
  for (const element of busy ?? []) element.ariaBusy = "true";
}

/** Load `url` into the dialog; with a `body`, by POST. One request runs at a time, so a double click submits once. */
async function load(trigger, url, body) {
  if (busy) return;
  if (!getDialog()) keepsPeek = !trigger.matches("[data-discards-peek]");
  setBusy([trigger, getDialog()].filter(Boolean));
  const title = getLabel(trigger) || "Error";
  const signal = getPageSignal();
  let isLeaving = false;
  try {
    if (body && tokenMayBeStale) await refreshToken(body);
    const sent = request(url, body);
    if (body) watchSubmission(getLabel(document.getElementById("dialog-title") ?? trigger), sent);
    const response = await sent;
    signal.throwIfAborted();
    isLeaving = await handleResponse(response, title, Boolean(body));
  } catch (error) {
    if (signal.aborted) return;
    console.warn(error);
    showError(title, `Warren is not responding. ${body ? UNCERTAIN : "Check your connection and try again."}`);
  }
  if (!isLeaving) setBusy(null);
}

document.addEventListener("click", (event) => {
  const target = event.target.closest?.("a[href], button");
  if (!target || event.defaultPrevented || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
  if (getDialog()?.contains(target) && isCancel(target) && !target.hasAttribute("popovertarget")) {
    event.preventDefault();
    if (!busy) getDialog().close();
  } else if (target.matches("a[data-dialog]") && (getDialog() || target.dataset.dialog !== "inside")) {
    event.preventDefault();
    load(target, target.href);
  }
});

document.addEventListener("submit", (event) => {
  const { target: form, submitter } = event;
  const isOurs = getDialog()?.contains(form) || form.matches("[data-dialog]") || submitter?.matches("[data-dialog]");
  // A field named "action" or "method" hides the form's property of that name.
  const readAttribute = (name) => submitter?.getAttribute(`form${name}`) ?? form.getAttribute(name) ?? "";
  const method = readAttribute("method").toLowerCase();
  if (!isOurs || event.defaultPrevented || method === "dialog" || readAttribute("target")) return;
  event.preventDefault();
  const url = new URL(readAttribute("action"), location.href);
  const data = new FormData(form, submitter);
  if (method !== "post") url.search = new URLSearchParams(data);
  load(submitter ?? form, url, method === "post" ? data : undefined);
});

onPage(() => setBusy(null));
// The Back button can restore the page as it was left, in the middle of a request.
addEventListener("pageshow", (event) => {
  if (event.persisted) reset();
});
