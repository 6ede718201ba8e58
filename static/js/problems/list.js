// Expands and collapses a problem by submitting the filter form. Every request for the list then has both the latest
// filters and the expanded problem, so the newest request can replace the others.

import "./focus.js";

document.addEventListener("click", (event) => {
  const toggle = event.target.closest("[data-expand]");
  if (!toggle) return;
  const form = document.getElementById("problem-filters");
  form.elements.open.value = toggle.dataset.expand;
  form.requestSubmit();
});

// A changed filter starts on the first page.
document.addEventListener("input", (event) => {
  const form = event.target.closest("#problem-filters");
  if (form) form.elements.page.value = "1";
});
