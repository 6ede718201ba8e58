// A dashboard's controls: reordering panels, full-screen mode, and following the time range.

import { resubscribe } from "../shell/live/live.js";
import { onPage } from "../core/page.js";
import { RANGE_PARAMS, getRangeParams } from "../core/time_range.js";
import { showToast } from "../core/toasts.js";

const STEPS = { ArrowLeft: -1, ArrowUp: -1, ArrowRight: 1, ArrowDown: 1 };

const getMain = () => document.getElementById("main");
const listPanels = () => [...document.querySelectorAll("[data-panel]")];
const findPanel = (node) => node.closest?.("[data-panel]");

// Moves are saved one at a time, so that each starts from the result of the previous one.
let lastMove = Promise.resolve();
let dragged = null;

function queueMove(panel, steps) {
  lastMove = lastMove.then(() => move(panel, steps));
}

async function move(panel, steps) {
  const position = listPanels().indexOf(panel) + steps;
  if (!steps || !panel.isConnected || !listPanels()[position]) return;
  if (!(await savePosition(panel, position))) {
    showToast("The panel was not moved. Reload the page and try again.");
    return;
  }
  if (!panel.isConnected) return;
  // Move the other panels around this one, which would lose the focus if it were moved itself.
  const panels = listPanels();
  const index = panels.indexOf(panel);
  panel.before(...panels.slice(index + 1, position + 1));
  panel.after(...panels.slice(position, index));
  panel.scrollIntoView({ block: "nearest" });
  document.getElementById("panel-status").textContent = `Moved to position ${position + 1} of ${panels.length}.`;
}

async function savePosition(panel, position) {
  const form = panel.querySelector("form");
  const body = new FormData(form);
  body.set("position", position);
  try {
    return (await fetch(form.action, { method: "POST", body })).status === 204;
  } catch (error) {
    console.warn(error);
    return false;
  }
}

function markDropTarget(target) {
  for (const panel of listPanels()) panel.toggleAttribute("data-drop-target", panel === target && panel !== dragged);
}

function setFullscreen(isOn) {
  const main = getMain();
  const url = new URL(location.href);
  if (isOn) url.searchParams.set("fullscreen", "1");
  else url.searchParams.delete("fullscreen");
  history.replaceState(history.state, "", url);
  main.toggleAttribute("data-fullscreen", isOn);
  (isOn ? main : document.querySelector("[data-enter-fullscreen]"))?.focus();
  // If the browser refuses, the dashboard still fills the window.
  if (isOn) document.documentElement.requestFullscreen?.().catch(console.warn);
  else if (document.fullscreenElement) document.exitFullscreen();
}

// A list's members depend on the range. If they change, so does the page's shape, and live.js refreshes it in place.
function followTimeRange() {
  const params = JSON.parse(getMain().dataset.params);
  for (const name of RANGE_PARAMS) delete params[name];
  resubscribe("page", { ...params, ...getRangeParams() });
}

function handleClick(event) {
  const item = event.target.closest("[data-move-by]");
  if (item) {
    item.closest("[popover]").hidePopover();
    queueMove(findPanel(item), Number(item.dataset.moveBy));
  }
  const toggle = event.target.closest("[data-enter-fullscreen], [data-exit-fullscreen]");
  if (toggle && !event.ctrlKey && !event.metaKey && !event.shiftKey) {
    event.preventDefault();
    setFullscreen("enterFullscreen" in toggle.dataset);
  }
}

function handleKey(event) {
  if (event.key in STEPS && event.target.matches("[data-move-panel]") && !event.altKey && !event.metaKey) {
    event.preventDefault();
    queueMove(findPanel(event.target), STEPS[event.key]);
  } else if (event.key === "Escape" && "fullscreen" in getMain().dataset) {
    if (!document.querySelector("dialog[open], :popover-open")) setFullscreen(false);
  }
}

function startDrag(event) {
  if (!event.target.matches?.("[data-move-panel]")) return;
  dragged = findPanel(event.target);
  const { left, top } = dragged.getBoundingClientRect();
  event.dataTransfer.setData("application/x-warren-panel", dragged.id);
  event.dataTransfer.setDragImage(dragged, event.clientX - left, event.clientY - top);
}

function followDrag(event) {
  if (!dragged) return;
  markDropTarget(findPanel(event.target));
  if (findPanel(event.target)) event.preventDefault();
}

function drop(event) {
  if (!dragged) return;
  event.preventDefault();
  queueMove(dragged, listPanels().indexOf(findPanel(event.target)) - listPanels().indexOf(dragged));
}

function endDrag() {
  dragged = null;
  markDropTarget(null);
}

onPage((signal) => {
  if (getMain()?.dataset.topic !== "dashboard") return;
  const listeners = {
    "warren:window": followTimeRange,
    click: handleClick,
    keydown: handleKey,
    fullscreenchange: () => document.fullscreenElement || setFullscreen(false),
    dragstart: startDrag,
    dragover: followDrag,
    drop,
    dragend: endDrag,
  };
  // A click is captured, so that the full-screen links are handled before they can navigate.
  for (const [type, listener] of Object.entries(listeners)) {
    document.addEventListener(type, listener, { signal, capture: type === "click" });
  }
  signal.addEventListener("abort", () => {
    dragged = null;
    if (document.fullscreenElement) document.exitFullscreen();
  });
});
