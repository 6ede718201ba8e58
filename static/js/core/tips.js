// Tooltips, shown on hover and focus in one shared popover. `data-tip` holds a reason or an exact value. `data-read`
// adds the age of a value that predates the latest poll.
//
// Content is set with textContent, so names from a broker can't inject HTML. Esc closes the tooltip, and the pointer
// can move onto it to read or copy the text. An open tooltip updates when a live frame changes its text.

import { formatAge } from "../shell/live/cells.js";

const TIP_SELECTOR = "[data-tip], [data-read]";
const GAP = 6;
const EDGE = 8;
const DELAY_MS = 120;

const tip = document.createElement("div");
tip.id = "tip";
tip.className = "tip";
tip.setAttribute("role", "tooltip");
tip.setAttribute("popover", "manual");

let anchor = null;
let savedDescribedBy = null;
let hoverTimer = 0;
let ageTimer = 0;
const textObserver = new MutationObserver(() => {
  if (anchor?.matches(TIP_SELECTOR)) updateText();
  else hide();
});
const removalObserver = new MutationObserver(() => {
  if (!anchor?.isConnected) hide();
});

function updateText() {
  const text = getText(anchor);
  if (tip.textContent !== text) tip.textContent = text;
  positionTip();
}

function getText(element) {
  const { tip: text = "", read } = element.dataset;
  if (!read) return text;
  const when = `${formatAge(Number(read))} ago`;
  if (!text) return `Read ${when}.`;
  return text.endsWith(".") ? `${text} Read ${when}.` : `${text}, read ${when}`;
}

/** Position the tooltip below its anchor, or above if it doesn't fit, and always within the viewport. */
function positionTip() {
  const box = anchor.getBoundingClientRect();
  const { width, height } = tip.getBoundingClientRect();
  const page = document.documentElement;
  const left = Math.min(Math.max(EDGE, box.left), page.clientWidth - width - EDGE);
  const below = box.bottom + GAP;
  const top = below + height + EDGE > innerHeight && box.top - GAP - height > EDGE ? box.top - GAP - height : below;
  tip.style.left = `${Math.max(EDGE, left)}px`;
  tip.style.top = `${Math.max(EDGE, Math.min(top, innerHeight - height - EDGE))}px`;
}

function show(element) {
  clearTimeout(hoverTimer);
  if (anchor === element || !getText(element)) return;
  hide();
  anchor = element;
  // If the anchor is in a dialog, append the tooltip to that dialog so that it isn't hidden behind it.
  (element.closest("dialog[open]") ?? document.body).append(tip);
  tip.textContent = getText(element);
  tip.showPopover();
  positionTip();
  savedDescribedBy = element.getAttribute("aria-describedby");
  element.setAttribute("aria-describedby", savedDescribedBy ? `${savedDescribedBy} ${tip.id}` : tip.id);
  textObserver.observe(element, { attributes: true, attributeFilter: ["data-tip", "data-read"] });
  if (element.dataset.read) ageTimer = setInterval(updateText, 1000);
  removalObserver.observe(document.body, { childList: true, subtree: true });
}

function hide() {
  clearTimeout(hoverTimer);
  clearInterval(ageTimer);
  if (!anchor) return;
  textObserver.disconnect();
  removalObserver.disconnect();
  if (savedDescribedBy) anchor.setAttribute("aria-describedby", savedDescribedBy);
  else anchor.removeAttribute("aria-describedby");
  anchor = null;
  tip.hidePopover();
  tip.remove();
}

/** Move with the anchor, including when focusing scrolls it into view. Close once the anchor leaves the viewport. */
function followAnchor() {
  if (!anchor) return;
  const box = anchor.getBoundingClientRect();
  if (box.bottom < 0 || box.top > innerHeight || box.right < 0 || box.left > innerWidth) hide();
  else positionTip();
}

/** Return the element to show a tooltip for. Sidebar links get one only if the collapsed sidebar hides their label. */
function findAnchor(event) {
  const element = event.target instanceof Element ? event.target.closest(TIP_SELECTOR) : null;
  const navLabel = element?.querySelector(".nav__t");
  return navLabel && navLabel.offsetWidth > 1 ? null : element;
}

document.addEventListener("pointerover", (event) => {
  if (event.pointerType === "touch") return;
  clearTimeout(hoverTimer);
  if (tip.contains(event.target)) return;
  const element = findAnchor(event);
  if (element === anchor && element) return;
  hoverTimer = setTimeout(() => {
    if (element) show(element);
    else if (anchor && !anchor.matches(":focus-visible")) hide();
  }, DELAY_MS);
});
document.addEventListener("focusin", (event) => {
  const element = findAnchor(event);
  if (element) show(element);
  else hide();
});
document.addEventListener("focusout", hide);
document.addEventListener(
  "keydown",
  (event) => {
    if (event.key === "Escape" && anchor) {
      hide();
      // Esc closes only the tooltip. A second press closes the dialog or menu below it.
      event.preventDefault();
      event.stopPropagation();
    }
  },
  true,
);
document.addEventListener("scroll", followAnchor, { capture: true, passive: true });
addEventListener("resize", followAnchor);
