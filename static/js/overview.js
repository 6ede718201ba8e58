// Overview is the first page after signing in. Plotly is large, so it loads after the rest of the page is usable.

function loadCharts() {
  const script = document.createElement("script");
  script.src = document.querySelector("[data-plotly]").dataset.plotly;
  script.addEventListener("load", () => import("./charts.js"));
  document.head.append(script);
}

if (document.readyState === "complete") loadCharts();
else addEventListener("load", loadCharts);
