// Access reviews: the button that fills in a stricter pattern, and the report's print button.

document.addEventListener("click", ({ target }) => {
  const button = target.closest?.("[data-fill], [data-print]");
  if (!button) return;
  if ("print" in button.dataset) {
    print();
    return;
  }
  const input = document.getElementById(button.dataset.fill);
  input.value = button.dataset.value;
  input.dispatchEvent(new Event("input", { bubbles: true }));
  input.focus();
});
