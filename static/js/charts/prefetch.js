// Downloads plotly.js into the browser's cache while the user signs in.

const { plotly } = document.querySelector("[data-plotly]").dataset;

addEventListener("load", async () => {
  if (navigator.connection?.saveData) return;
  try {
    await (await fetch(plotly, { priority: "low" })).blob();
  } catch {
    // The first chart tries again, and shows the error.
  }
});
