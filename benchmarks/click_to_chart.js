// Times a click until the first frame that shows a chart, in Warren or RabbitMQ's UI, also across a full page load.

const CHART = ".plot .scatterlayer .trace, .chart canvas";
const now = () => performance.timeOrigin + performance.now();

const afterFrame = new MessageChannel();
const checkNextFrame = () => requestAnimationFrame(() => afterFrame.port2.postMessage(null));
afterFrame.port1.onmessage = () => {
  if (!document.querySelector(CHART)) {
    checkNextFrame();
    return;
  }
  console.info(`chart ${now() - sessionStorage.clickedAt}`);
  sessionStorage.removeItem("clickedAt");
};

addEventListener("pointerdown", (event) => {
  if (!event.target.closest("tbody a")) return;
  sessionStorage.clickedAt = performance.timeOrigin + event.timeStamp;
  checkNextFrame();
});
if (location.host && sessionStorage.clickedAt) checkNextFrame();
