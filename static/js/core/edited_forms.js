// Tracks the forms that have input which the user hasn't submitted.

const edited = new WeakSet();

export function hasEditedForm(root = document) {
  return [...root.querySelectorAll("form[method=post]")].some((form) => edited.has(form) && form.offsetParent);
}

document.addEventListener("input", ({ target }) => {
  if (target.form) edited.add(target.form);
});
