// Choosing a definitions file submits its form, which shows the comparison.

document.addEventListener("change", ({ target }) => {
  if (target.matches("input[data-submits]") && target.files.length) target.form.requestSubmit();
});
