// Folds a stack trace's library frames, counts the messages in a list's checked rows, and marks the open message.

import { onPage } from "../core/page.js";

function setFolded(frames, folded) {
  frames.hidden = folded;
  frames.previousElementSibling.hidden = !folded;
}

document.addEventListener("click", ({ target }) => {
  const unfold = target.closest("[data-unfold]");
  if (unfold) {
    setFolded(unfold.nextElementSibling, false);
    unfold.nextElementSibling.focus({ preventScroll: true });
  }
  const mode = target.closest("[data-frames]");
  if (!mode) return;
  const trace = mode.closest("[data-trace]");
  for (const button of trace.querySelectorAll("[data-frames]")) button.ariaPressed = String(button === mode);
  for (const frames of trace.querySelectorAll("[data-folded]")) setFolded(frames, mode.dataset.frames === "app");
});

function countChecked() {
  for (const actions of document.querySelectorAll("[data-checked-actions]")) {
    const checked = [...actions.closest("form").querySelectorAll("[data-count]:checked")];
    const count = checked.reduce((sum, box) => sum + Number(box.dataset.count), 0);
    actions.hidden = !count;
    // A hidden button would still submit the form on Enter, and no selection means all messages.
    for (const button of actions.querySelectorAll("button")) button.disabled = !count;
    const text = count.toLocaleString("en-US");
    for (const label of actions.querySelectorAll("[data-checked-count]")) label.textContent = text;
  }
}

document.addEventListener("change", countChecked);
// Checkboxes stay selected after Back and after a refresh.
for (const name of ["pageshow", "htmx:load"]) window.addEventListener(name, countChecked);

function markOpenMessage() {
  const links = [...document.querySelectorAll(".scan__messages .messages__to")];
  const open = links.find((link) => link.hash === location.hash) ?? links[0];
  for (const link of links) link.ariaCurrent = link === open ? "true" : null;
}

window.addEventListener("hashchange", markOpenMessage);
onPage(markOpenMessage);
