// Replaces the whole content of the document with another page's, so that nothing of the previous page remains.

import { endPage, getPageSignal, startPage } from "../page.js";

/** Show `page`. `position` sets the scroll position and the focus, before the page's modules may change them. */
export function swapPage(page, position) {
  const { body } = document;
  const sidebarScroll = body.querySelector(".side")?.scrollTop;
  endPage();
  // Removing a focused element would make the browser compute the old page's styles again.
  document.activeElement?.blur();
  // These listen on other elements, such as the body, until htmx itself removes them.
  for (const element of body.querySelectorAll('[hx-trigger*="from:"]')) {
    window.htmx.swap(element, "", { swapStyle: "delete" });
  }
  // DOMParser parses as if scripts were disabled.
  for (const element of page.querySelectorAll("noscript")) element.remove();
  document.title = page.title;
  for (const { name, value } of page.body.attributes) body.setAttribute(name, value);
  // The icons are the same on every page, and results stay until they are dismissed.
  page.querySelector(".sprite").remove();
  for (const node of [...body.childNodes]) if (!node.matches?.(".sprite, .toasts")) node.remove();
  body.append(...page.body.childNodes);
  if (sidebarScroll) body.querySelector(".side")?.scrollTo(0, sidebarScroll);
  position();
  startPage();
  window.htmx.process(body);
  body.dispatchEvent(new CustomEvent("htmx:load", { bubbles: true, detail: { elt: body } }));
}

document.addEventListener("htmx:beforeRequest", (event) => {
  if (getPageSignal().aborted) event.preventDefault();
});
// A late response must not change the next page or its URL. A POST still completes: see submissions.js.
document.addEventListener("htmx:beforeSend", ({ detail: { xhr, requestConfig } }) => {
  const signal = getPageSignal();
  const abandon = () => {
    xhr.onload = xhr.onabort = xhr.onerror = xhr.ontimeout = null;
    if (requestConfig.verb === "get") xhr.abort();
  };
  signal.addEventListener("abort", abandon);
  xhr.addEventListener("loadend", () => signal.removeEventListener("abort", abandon));
});
