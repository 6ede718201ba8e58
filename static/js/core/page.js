// The lifetime of a page. Modules are evaluated once per tab and outlive the pages that navigation/ swaps in.

const starters = [];
let lifetime = new AbortController();

/** Return a signal that aborts when the user leaves the current page. */
export const getPageSignal = () => lifetime.signal;

/** Call `start(signal)` for the current page and for every later page, whatever kind of page it is. */
export function onPage(start) {
  starters.push(start);
  start(lifetime.signal);
}

/** Resolve once the page is on the screen. Until then, a request would slow down drawing on a small machine. */
export function waitForPaint() {
  return new Promise((resolve) => (document.hidden ? resolve() : requestAnimationFrame(() => setTimeout(resolve))));
}

/** End the current page's requests, timers and listeners. Its content stays visible. */
export const endPage = () => lifetime.abort();

/** Start the page that was swapped in. As on a full load, an error in one module doesn't stop the others. */
export function startPage() {
  lifetime = new AbortController();
  for (const start of starters) {
    try {
      start(lifetime.signal);
    } catch (error) {
      reportError(error);
    }
  }
}
