// Times a click until the first frame that shows a chart, in Warren or RabbitMQ's UI, also across a full page load.

const CHART = ".plot .scatterlayer .trace, .chart canvas";
const now = () => performance.timeOrigin + performance.now();

const afterPaint = new MessageChannel();
afterPaint.port1.onmessage = () => {
  console.info(`chart ${now() - sessionStorage.clickedAt}`);
  sessionStorage.removeItem("clickedAt");
};
// This runs just before the browser paints, whether the chart was drawn in an animation frame or between two.
const beforePaint = new ResizeObserver(() => {
  beforePaint.disconnect();
  afterPaint.port2.postMessage(null);
});
const changes = new MutationObserver(() => {
  if (!document.querySelector(CHART)) return;
  changes.disconnect();
  beforePaint.observe(document.body);
});
const waitForChart = () => changes.observe(document, { childList: true, subtree: true });

addEventListener("pointerdown", (event) => {
  if (!event.target.closest("tbody a")) return;
  sessionStorage.clickedAt = performance.timeOrigin + event.timeStamp;
  waitForChart();
});
if (location.host && sessionStorage.clickedAt) waitForChart();
