// The topology graph: zooming, panning, refreshing metrics and arrow key navigation.

import { morph } from "../core/morph.js";
import { onPage } from "../core/page.js";

const MIN_ZOOM = 0.1;
const READABLE_ZOOM = 0.7;
const MAX_ZOOM = 2;
const REFRESH_MS = 5000;
// Until the user zooms, the graph is scaled to fit the width, but not below READABLE_ZOOM.
let userZoom = null;

function getSvg() {
  return document.querySelector(".graph > svg");
}

function getZoom(svg) {
  return userZoom ?? Math.min(document.fullscreenElement ? MAX_ZOOM : 1, Math.max(READABLE_ZOOM, getFitZoom(svg)));
}

// The zoom at which the width fits. With `fitHeight`, the default in full screen, the height fits too.
function getFitZoom(svg, fitHeight = Boolean(document.fullscreenElement)) {
  const view = svg.parentElement;
  const { width, height } = svg.viewBox.baseVal;
  const widthZoom = view.clientWidth / width;
  return fitHeight ? Math.min(widthZoom, parseFloat(getComputedStyle(view).maxHeight) / height) : widthZoom;
}

function zoomToFit() {
  const svg = getSvg();
  if (!svg) return;
  userZoom = Math.min(MAX_ZOOM, getFitZoom(svg, true));
  applyZoom();
}

function toggleFullScreen() {
  if (document.fullscreenElement) document.exitFullscreen();
  else document.getElementById("graph-card").requestFullscreen();
}

function applyZoom() {
  const svg = getSvg();
  if (!svg) return;
  const { width, height } = svg.viewBox.baseVal;
  const zoom = getZoom(svg);
  svg.setAttribute("width", Math.floor(width * zoom));
  svg.setAttribute("height", Math.floor(height * zoom));
}

// Zoom around the center of the view.
function zoomBy(factor) {
  const svg = getSvg();
  if (!svg) return;
  const view = svg.parentElement;
  const before = getZoom(svg);
  const x = (view.scrollLeft + view.clientWidth / 2) / before;
  const y = (view.scrollTop + view.clientHeight / 2) / before;
  userZoom = Math.min(MAX_ZOOM, Math.max(MIN_ZOOM, before * factor));
  applyZoom();
  view.scrollTo(x * userZoom - view.clientWidth / 2, y * userZoom - view.clientHeight / 2);
}

document.addEventListener("click", (event) => {
  const button = event.target.closest("[data-zoom]");
  if (button) zoomBy(1.3 ** Number(button.dataset.zoom));
  if (event.target.closest("[data-fit]")) zoomToFit();
  if (event.target.closest("[data-full-screen]")) toggleFullScreen();
});

document.addEventListener("fullscreenchange", () => {
  document.querySelector("[data-full-screen]")?.setAttribute("aria-pressed", Boolean(document.fullscreenElement));
  userZoom = null;
  applyZoom();
});

addEventListener("resize", applyZoom);

document.addEventListener("pointermove", (event) => {
  if (event.pointerType !== "mouse" || event.buttons !== 1) return;
  event.target.closest(".graph > svg")?.parentElement.scrollBy(-event.movementX, -event.movementY);
});

// If the graph doesn't fit, scroll to the traced route, or else to the least healthy queue, or else to the first.
function scrollToQueue() {
  const view = getSvg()?.parentElement;
  if (!view || view.scrollTop || view.scrollLeft) return;
  const anyQueue = '[data-node]:has([href="#i-queue"])';
  const queue = [`${anyQueue}:has(.g-b--on)`, ".g-n--critical", ".g-n--warning", anyQueue]
    .map((selector) => view.querySelector(selector))
    .find(Boolean);
  if (!queue) return;
  const [box, frame] = [queue.getBoundingClientRect(), view.getBoundingClientRect()];
  if (box.right > frame.right) view.scrollLeft = box.right - frame.right + 40;
  if (box.bottom > frame.bottom) view.scrollTop = box.top - frame.top - frame.height / 2;
}

function initGraph() {
  applyZoom();
  scrollToQueue();
}

document.addEventListener("htmx:afterSettle", initGraph);

// `first` means that the page was rendered from cached data, so the server must query the broker even if that is slow.
async function refresh(first, signal) {
  const url = location.href;
  const response = await fetch(url, { headers: { "X-Refresh": first ? "first" : "1" }, signal, cache: "no-store" });
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  if (url !== location.href) return;
  if (!page.getElementById("graph")) throw new Error("The answer has no graph.");
  const { scrollLeft, scrollTop } = getSvg()?.parentElement ?? {};
  for (const id of ["graph", "topology-size"]) morph(document.getElementById(id), page.getElementById(id));
  applyZoom();
  getSvg()?.parentElement.scrollTo(scrollLeft, scrollTop);
}

async function refreshPeriodically(signal, first = false) {
  if (signal.aborted) return;
  if (!document.hidden && document.getElementById("graph")) {
    const failed = await refresh(first, signal).then(() => false, () => true);
    if (!signal.aborted) document.getElementById("graph-stale")?.toggleAttribute("hidden", !failed);
  }
  setTimeout(refreshPeriodically, REFRESH_MS, signal);
}

onPage((signal) => {
  userZoom = null;
  if (!document.fullscreenEnabled) document.querySelector("[data-full-screen]")?.remove();
  initGraph();
  if (document.getElementById("graph-age")) refreshPeriodically(signal, true);
  else setTimeout(refreshPeriodically, REFRESH_MS, signal);
});

function getPosition(node) {
  const box = node.querySelector("rect");
  return { x: Number(box.getAttribute("x")), y: Number(box.getAttribute("y")) };
}

// Left and Right follow the edges. Up and Down move to the nearest node in the same column.
function findNeighbor(node, key) {
  const all = [...getSvg().querySelectorAll("[data-node]")];
  const from = getPosition(node);
  const distanceTo = (box) => Math.abs(getPosition(box).y - from.y);
  const linksTo = (box, other) => box.dataset.to.split(" ").includes(other.dataset.node);
  const candidates = {
    ArrowRight: () => all.filter((box) => linksTo(node, box)),
    ArrowLeft: () => all.filter((box) => linksTo(box, node)),
    ArrowDown: () => all.filter((box) => getPosition(box).x === from.x && getPosition(box).y > from.y),
    ArrowUp: () => all.filter((box) => getPosition(box).x === from.x && getPosition(box).y < from.y),
  }[key]();
  return candidates.sort((box, other) => distanceTo(box) - distanceTo(other))[0];
}

document.addEventListener("keydown", (event) => {
  const node = event.target.closest?.("[data-node]");
  if (!node || !event.key.startsWith("Arrow")) return;
  event.preventDefault();
  findNeighbor(node, event.key)?.focus();
});
