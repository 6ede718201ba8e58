// Fetches a page to show in place. See dashboard/core/in_place.py.

const MAX_REDIRECTS = 5;
// A prefetched page is used once, and only for this long after it was requested.
const PREFETCH_LIFE_MS = 3000;

let prefetched = null;

async function request(url, signal, extraHeaders = {}) {
  const { context } = document.body.dataset;
  const headers = { Accept: "text/html", "Warren-Navigation": context, ...extraHeaders };
  // Warren answers 204 instead of redirecting. A real redirect comes from a proxy, and may lead to another site.
  const response = await fetch(url, { headers, signal, redirect: "manual", cache: "no-store" });
  if (response.status === 204) return { redirect: response.headers.get("Location") };
  if (!response.headers.get("Content-Type")?.startsWith("text/html") || response.headers.has("Content-Disposition")) {
    await response.body?.cancel();
    return {};
  }
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  return page.body.dataset.context === context ? { page } : {};
}

const isPrefetched = (url) => prefetched?.href === url.href && performance.now() - prefetched.at < PREFETCH_LIFE_MS;

/** Start to fetch a page that the user is about to open. One prefetch runs at a time. */
export function prefetchPage(url, signal) {
  if (isPrefetched(url) || prefetched?.isLoading) return;
  const entry = { href: url.href, at: performance.now(), isLoading: true };
  // After a failure, the click sends the request again and shows the error.
  entry.result = request(url, signal, { "Warren-Prefetch": "1" })
    .catch(() => ({}))
    .finally(() => (entry.isLoading = false));
  prefetched = entry;
}

export function forgetPrefetchedPage() {
  prefetched = null;
}

/** Return `{ url, page }` after any redirects. Without a `page`, the browser has to load `url` itself. */
export async function fetchPage(url, signal) {
  const early = isPrefetched(url) ? prefetched.result : {};
  forgetPrefetchedPage();
  const { page: earlyPage } = await early;
  if (earlyPage) return { url, page: earlyPage };
  for (let count = 0; count < MAX_REDIRECTS && url.origin === location.origin; count++) {
    const { page, redirect } = await request(url, signal);
    if (!redirect) return { url, page };
    url = new URL(redirect.includes("#") ? redirect : redirect + url.hash, url);
  }
  return { url };
}
