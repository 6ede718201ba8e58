// Remembers the scope for pages whose URL has none, and keeps a list's filters when the scope changes.

import { setCookie } from "../core/cookies.js";
import { onPage } from "../core/page.js";

let scope;

// The active tab rewrites the cookie, so that each tab keeps its own scope.
function saveScope() {
  setCookie("warren_scope", scope.dataset.scope);
}

function keepFilters(event) {
  const link = event.target.closest("a[href]");
  if (!link || !("keepsFilters" in scope.dataset)) return;
  const url = new URL(link.href);
  const present = new Set([...url.searchParams.keys(), "vhost", "broker", "page"]);
  for (const [name, value] of new URLSearchParams(location.search)) {
    if (!present.has(name)) url.searchParams.append(name, value);
  }
  link.href = url;
}

onPage((signal) => {
  scope = document.querySelector("[data-scope]");
  if (!scope) return;
  if (!document.hidden) saveScope();
  for (const type of ["focus", "pageshow", "pointerdown"]) {
    addEventListener(type, () => document.hidden || saveScope(), { signal });
  }
  for (const type of ["beforeunload", "click"]) addEventListener(type, saveScope, { signal, capture: true });
  scope.addEventListener("click", keepFilters);
});
