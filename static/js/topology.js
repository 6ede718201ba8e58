// The graph of the topology page: zoom, dragging, fresh figures, and walking along its lines by the arrow keys.

import { morph } from "./morph.js";

const SMALLEST = 0.1;
const READABLE = 0.7;
const LARGEST = 2;
const REFRESH_MS = 5000;
// Until somebody zooms, a drawing fits the width as far as it stays readable.
let chosenZoom = null;

function drawing() {
  return document.querySelector(".graph > svg");
}

function zoomOf(svg) {
  return chosenZoom ?? Math.min(document.fullscreenElement ? LARGEST : 1, Math.max(READABLE, fittingZoom(svg)));
}

// The zoom at which the width fits. With `whole`, and in full screen, the height fits too.
function fittingZoom(svg, whole = Boolean(document.fullscreenElement)) {
  const view = svg.parentElement;
  const { width, height } = svg.viewBox.baseVal;
  const across = view.clientWidth / width;
  return whole ? Math.min(across, parseFloat(getComputedStyle(view).maxHeight) / height) : across;
}

function fit() {
  const svg = drawing();
  if (!svg) return;
  chosenZoom = Math.min(LARGEST, fittingZoom(svg, true));
  scale();
}

function toggleFullScreen() {
  if (document.fullscreenElement) document.exitFullscreen();
  else document.getElementById("graph-card").requestFullscreen();
}

function scale() {
  const svg = drawing();
  if (!svg) return;
  const { width, height } = svg.viewBox.baseVal;
  const zoom = zoomOf(svg);
  svg.setAttribute("width", Math.floor(width * zoom));
  svg.setAttribute("height", Math.floor(height * zoom));
}

// The middle of the view stays where it is.
function zoomBy(factor) {
  const svg = drawing();
  if (!svg) return;
  const view = svg.parentElement;
  const before = zoomOf(svg);
  const x = (view.scrollLeft + view.clientWidth / 2) / before;
  const y = (view.scrollTop + view.clientHeight / 2) / before;
  chosenZoom = Math.min(LARGEST, Math.max(SMALLEST, before * factor));
  scale();
  view.scrollTo(x * chosenZoom - view.clientWidth / 2, y * chosenZoom - view.clientHeight / 2);
}

document.addEventListener("click", (event) => {
  const button = event.target.closest("[data-zoom]");
  if (button) zoomBy(1.3 ** Number(button.dataset.zoom));
  if (event.target.closest("[data-fit]")) fit();
  if (event.target.closest("[data-full-screen]")) toggleFullScreen();
});

if (!document.fullscreenEnabled) document.querySelector("[data-full-screen]")?.remove();

document.addEventListener("fullscreenchange", () => {
  document.querySelector("[data-full-screen]").setAttribute("aria-pressed", Boolean(document.fullscreenElement));
  chosenZoom = null;
  scale();
});

addEventListener("resize", scale);

document.addEventListener("pointermove", (event) => {
  if (event.pointerType !== "mouse" || event.buttons !== 1) return;
  event.target.closest(".graph > svg")?.parentElement.scrollBy(-event.movementX, -event.movementY);
});

// A drawing that doesn't fit opens at the traced route, or else at its worst or first queue.
function showQueue() {
  const view = drawing()?.parentElement;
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

function show() {
  scale();
  showQueue();
}

show();
document.addEventListener("htmx:afterSettle", show);

// `first`: the page was drawn from Warren's last copy, so the broker is asked whatever it costs.
async function refresh(first) {
  const address = location.href;
  const answer = await fetch(address, { headers: { "X-Refresh": first ? "first" : "1" }, cache: "no-store" });
  const page = new DOMParser().parseFromString(await answer.text(), "text/html");
  if (address !== location.href) return;
  if (!page.getElementById("graph")) throw new Error("The answer has no graph.");
  const { scrollLeft, scrollTop } = drawing()?.parentElement ?? {};
  for (const id of ["graph", "advice", "topology-size"]) {
    const part = document.getElementById(id);
    // The user may be typing a reason in the advice.
    if (id === "advice" && part.querySelector("details[open]")) continue;
    morph(part, page.getElementById(id));
  }
  scale();
  drawing()?.parentElement.scrollTo(scrollLeft, scrollTop);
}

async function keepFresh(first = false) {
  if (!document.hidden && document.getElementById("graph")) {
    const failed = await refresh(first).then(() => false, () => true);
    document.getElementById("graph-stale")?.toggleAttribute("hidden", !failed);
  }
  setTimeout(keepFresh, REFRESH_MS);
}

if (document.getElementById("graph-age")) keepFresh(true);
else setTimeout(keepFresh, REFRESH_MS);

function place(node) {
  const box = node.querySelector("rect");
  return { x: Number(box.getAttribute("x")), y: Number(box.getAttribute("y")) };
}

// Right and left follow the lines; up and down go to the next box of the column.
function next(node, key) {
  const all = [...drawing().querySelectorAll("[data-node]")];
  const from = place(node);
  const far = (one) => Math.abs(place(one).y - from.y);
  const leads = (one, other) => one.dataset.to.split(" ").includes(other.dataset.node);
  const found = {
    ArrowRight: () => all.filter((one) => leads(node, one)),
    ArrowLeft: () => all.filter((one) => leads(one, node)),
    ArrowDown: () => all.filter((one) => place(one).x === from.x && place(one).y > from.y),
    ArrowUp: () => all.filter((one) => place(one).x === from.x && place(one).y < from.y),
  }[key]();
  return found.sort((one, other) => far(one) - far(other))[0];
}

document.addEventListener("keydown", (event) => {
  const node = event.target.closest?.("[data-node]");
  if (!node || !event.key.startsWith("Arrow")) return;
  event.preventDefault();
  next(node, event.key)?.focus();
});
