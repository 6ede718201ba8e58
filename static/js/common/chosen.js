// Row selection for bulk operations: the number of selected rows, and the checkbox that selects the whole page.

function updateSelection(card) {
  const label = card.querySelector(".batch [data-selected]");
  const checkboxes = [...card.querySelectorAll("tbody .tbl__x input")];
  const count = checkboxes.filter((checkbox) => checkbox.checked).length;
  if (label) label.textContent = `${count} ${count === 1 ? "row" : "rows"} selected`;
  const selectAll = card.querySelector("[data-select-all]");
  if (selectAll) {
    selectAll.checked = count > 0 && count === checkboxes.length;
    selectAll.indeterminate = count > 0 && count < checkboxes.length;
  }
}

document.addEventListener("change", ({ target }) => {
  if (!target.closest?.(".tbl__x")) return;
  const card = target.closest(".card");
  if (target.matches("[data-select-all]")) {
    for (const checkbox of card.querySelectorAll("tbody .tbl__x input")) checkbox.checked = target.checked;
  }
  updateSelection(card);
});

// A refresh keeps the selection, but renders its count as zero.
document.addEventListener("htmx:load", () => {
  for (const card of document.querySelectorAll(".card:has(.tbl__x :checked)")) updateSelection(card);
});
