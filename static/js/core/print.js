// The print button of a report.

document.addEventListener("click", ({ target }) => {
  if (target.closest?.("[data-print]")) print();
});
