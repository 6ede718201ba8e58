// Access reviews: the button that fills in a stricter pattern.

import "../core/print.js";

document.addEventListener("click", ({ target }) => {
  const button = target.closest?.("[data-fill]");
  if (!button) return;
  const input = document.getElementById(button.dataset.fill);
  input.value = button.dataset.value;
  input.dispatchEvent(new Event("input", { bubbles: true }));
  input.focus();
});
