// Shows the result of a submitted change on whichever page the user has moved to. The request is never aborted. If its
// response is lost, as in a full page load, the result comes from the audit log.

import { basePath } from "./base_path.js";
import { showPage } from "./dialog_view.js";
import { getPageSignal, onPage } from "./page.js";
import { readTabValue, saveTabValue } from "./tab_storage.js";
import { removeRepeatedResults, showResult, showResults } from "./toasts.js";

export const UNCERTAIN = "The change may have been applied. Check the audit log before you try again.";
const KEY = "submission";
const LOOKUPS = 10;
const LOOKUP_INTERVAL_MS = 2000;

let awaitedResponses = 0;
let clockOffsetMs = 0;

const parse = (html) => new DOMParser().parseFromString(html, "text/html");

export const getLabel = (node) => (node.ariaLabel ?? node.textContent).trim().replace(/\s+/g, " ").replace(/…$/, "");
export const isSignIn = (url) => url.pathname === document.getElementById("dialog-error").dataset.signIn;

function remember(label, formPage) {
  saveTabValue(KEY, JSON.stringify({ label, formPage, sinceMs: Math.floor(Date.now() + clockOffsetMs) }));
}

/** Return whether a response is a page to show, such as a form with its errors. */
export function canShow(status, page) {
  const isForm = status < 500 && page.querySelector("#main .dialog--here, #main form[method=post]");
  return Boolean(page.getElementById("main") && (status < 300 || status === 422 || isForm));
}

export function describeFailure(status, page, isPost) {
  const explanation = page.querySelector("#main .blank p")?.textContent.trim();
  if (status < 500) return explanation || `The request was rejected (error ${status}). Nothing was changed. Try again.`;
  return `Warren returned error ${status}. ${isPost ? UNCERTAIN : "Try again."}`;
}

/**
 * Watch a change that a script has sent. `request` resolves to the `{ status, url, html, redirect }` of its response.
 * The caller shows that response, unless the user has left the page.
 */
export async function watchSubmission(label, request) {
  const signal = getPageSignal();
  remember(label);
  awaitedResponses += 1;
  const response = await request.catch(() => null);
  awaitedResponses -= 1;
  if (response) saveTabValue(KEY, "");
  if (!signal.aborted) return;
  if (response) await showLateResponse(label, response);
  else await lookUpLostResult();
}

async function showLateResponse(label, { status, url, html, redirect }) {
  const page = parse(html);
  const error = page.querySelector("#main [role=alert], #main .err")?.textContent.trim();
  const results = page.querySelectorAll("#results > *");
  const show = { text: "Show", run: () => showPage(page, url) };
  if (redirect) await showLateRedirect(label, new URL(redirect, url));
  else if (!canShow(status, page)) showResult("critical", `${label}: ${describeFailure(status, page, true)}`);
  else if (error) showResult("critical", `“${label}” failed. ${error}`, show);
  else if (results.length) showResults(results);
  // This can be a confirmation, or a password that is shown only once.
  else showResult("notice", `“${label}” has a response.`, show);
}

async function showLateRedirect(label, url) {
  if (isSignIn(url)) showResult("critical", `“${label}” failed, because your session has expired.`);
  else if (!(await fetchResults())) showResult("notice", `“${label}” was submitted.`, { text: "Show", href: url });
}

/** Show the waiting flash messages, or else the first change after `sinceMs`. Returns false if there are none. */
async function fetchResults(sinceMs = "") {
  try {
    const response = await fetch(`${basePath}/results?since_ms=${sinceMs}`, { cache: "no-store" });
    const results = parse(await response.text()).querySelectorAll("#results > *");
    showResults(results);
    return results.length > 0;
  } catch (error) {
    console.warn("Could not fetch the result of a change.", error);
    return false;
  }
}

async function lookUpLostResult() {
  const saved = readTabValue(KEY);
  if (!saved || awaitedResponses || !document.querySelector(".side")) return;
  saveTabValue(KEY, "");
  const { label, sinceMs } = JSON.parse(saved);
  for (let count = 0; count < LOOKUPS; count++) {
    if (await fetchResults(sinceMs)) return;
    await new Promise((resolve) => setTimeout(resolve, LOOKUP_INTERVAL_MS));
  }
  showResult("warning", `“${label}” has no result yet. ${UNCERTAIN}`);
}

document.addEventListener("htmx:beforeSend", ({ detail: { xhr, requestConfig } }) => {
  const submitter = requestConfig.triggeringEvent?.submitter;
  if (requestConfig.verb !== "post" || !submitter) return;
  const request = new Promise((resolve, reject) => {
    xhr.addEventListener("loadend", () => {
      const { status, responseURL: url, responseText: html } = xhr;
      if (status) resolve({ status, url, html, redirect: xhr.getResponseHeader("HX-Redirect") });
      else reject(new Error("No response"));
    });
  });
  watchSubmission(getLabel(submitter), request);
});

// The forms that the browser submits itself. On the window, so that the listeners on the document come first.
addEventListener("submit", ({ target: form, submitter, defaultPrevented }) => {
  if (defaultPrevented || !submitter || !form.matches("#main [method=post]:not([target])")) return;
  if (submitter.matches("[data-download]") || !document.querySelector(".side")) return;
  remember(getLabel(submitter), location.pathname);
});

/** Return whether this document is the response to a form that the browser submitted. */
function isFormResponse() {
  const { formPage } = JSON.parse(readTabValue(KEY) || "{}");
  const isForward = performance.getEntriesByType("navigation")[0]?.type === "navigate";
  return isForward && document.referrer && new URL(document.referrer).pathname === formPage;
}

if (isFormResponse()) saveTabValue(KEY, "");
onPage(() => {
  // This is behind the server's clock by the time that the page took to load, so it never misses an audit entry.
  clockOffsetMs = document.body.dataset.renderedAt * 1000 - Date.now();
  removeRepeatedResults();
  lookUpLostResult();
});
addEventListener("pageshow", (event) => event.persisted && lookUpLostResult());
