// Stops htmx's polling once a poll has started a reload or a redirect. Each further response would start that
// navigation again, so a page that loads more slowly than the poll interval would never appear.

import { onPage } from "./page.js";

const POLLS = '[hx-trigger*="every"], [hx-trigger*="load"]';
// Polling resumes if the page is still open after this long, because the user may have canceled the navigation.
const RESUME_AFTER_MS = 60_000;

let resumesAt = 0;
onPage(() => (resumesAt = 0));

function cancelIfLeaving(event) {
  if (event.target.matches(POLLS) && performance.now() < resumesAt) event.preventDefault();
}

document.addEventListener("htmx:beforeRequest", cancelIfLeaving);
document.addEventListener("htmx:beforeOnLoad", (event) => {
  // The requests of other polls may already be in flight.
  cancelIfLeaving(event);
  const navigates = ["HX-Refresh", "HX-Redirect"].some((name) => event.detail.xhr.getResponseHeader(name));
  if (navigates && event.target.matches(POLLS)) resumesAt = performance.now() + RESUME_AFTER_MS;
});
addEventListener("pageshow", (event) => {
  if (event.persisted) resumesAt = 0;
});
