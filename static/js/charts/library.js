// Loads plotly.js, which is 4.8 MB. A script tag for it would hold back the page's other scripts until it has arrived.

let loading = null;

// Plotly injects style sheets that the CSP blocks, unless elements with their IDs exist. The rules are in plotly.css.
function reserveStyleIds() {
  for (const id of document.querySelector("[data-plotly]").dataset.styleIds.split(" ")) {
    if (document.getElementById(id)) continue;
    document.head.append(Object.assign(document.createElement("template"), { id, className: "no-inline-styles" }));
  }
}

/** Resolve once `globalThis.Plotly` exists. After a failure, the next call tries again. */
export function loadPlotly() {
  if (globalThis.Plotly) return Promise.resolve();
  loading ??= new Promise((resolve, reject) => {
    reserveStyleIds();
    const script = document.createElement("script");
    script.src = document.querySelector("[data-plotly]").dataset.plotly;
    script.fetchPriority = "low";
    script.addEventListener("load", resolve);
    script.addEventListener("error", () => {
      loading = null;
      script.remove();
      reject(new Error("Could not load the chart. Retrying…"));
    });
    document.head.append(script);
  });
  return loading;
}
