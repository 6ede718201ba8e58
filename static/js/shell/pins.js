// Favorites and saved views. Every change returns the sidebar's new list, which is also used to update the stars.

import { onPage } from "../core/page.js";
import { showToast } from "../core/toasts.js";

/** Send a change and show the new pins. Returns an error message, or "" on success. */
async function send(url, body) {
  const headers = { ...JSON.parse(document.body.getAttribute("hx-headers")), "HX-Request": "true" };
  let response;
  try {
    response = await fetch(url, { method: "POST", headers, body });
  } catch {
    return "Warren is not responding. Try again.";
  }
  if (response.status === 422) return response.text();
  if (!response.ok) return `The change was not saved (error ${response.status}). Reload the page and try again.`;
  const pins = new DOMParser().parseFromString(await response.text(), "text/html").getElementById("pins");
  const favorites = [...pins.querySelectorAll("[data-pin]:not([data-pin=view])")].map((a) => a.getAttribute("href"));
  for (const star of document.querySelectorAll("[data-favorite]")) {
    star.setAttribute("aria-pressed", String(favorites.includes(star.dataset.url)));
  }
  document.getElementById("pins")?.replaceWith(pins);
  return "";
}

function toggleFavorite(star) {
  const fields = new URLSearchParams(star.dataset.fields);
  fields.set("favorite", String(star.getAttribute("aria-pressed") !== "true"));
  return send(star.dataset.favorite, fields);
}

async function removePin(button) {
  const buttons = () => [...document.querySelectorAll("#pins [data-remove-pin]")];
  const position = buttons().indexOf(button);
  const error = await send(button.dataset.removePin);
  // The focused button is gone, so keep keyboard users in the list.
  if (!error && position >= 0) (buttons()[position] ?? buttons().at(-1))?.focus();
  return error;
}

document.addEventListener("click", async (event) => {
  const button = event.target.closest("[data-favorite], [data-remove-pin]");
  if (!button) return;
  const error = await (button.dataset.favorite ? toggleFavorite(button) : removePin(button));
  if (error) showToast(error);
});

onPage(() => {
  const popover = document.getElementById("save-view");
  if (!popover) return;
  const form = popover.querySelector("form");
  const errorLine = form.querySelector("[role=alert]");
  const name = form.elements.namedItem("name");
  popover.addEventListener("beforetoggle", (event) => {
    if (event.newState !== "open") return;
    errorLine.hidden = true;
    name.value = document.title.split(" · ")[0].slice(0, name.maxLength);
  });
  popover.addEventListener("toggle", (event) => {
    if (event.newState !== "open") return;
    name.focus();
    name.select();
  });
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    // Filters change the URL without loading a page, so read the URL now.
    const path = location.pathname + location.search + location.hash;
    errorLine.textContent = await send(form.action, new URLSearchParams({ name: name.value, path }));
    errorLine.hidden = !errorLine.textContent;
    if (errorLine.hidden) popover.hidePopover();
  });
});
