// On phones, a list's filters stay collapsed until the user opens them. See small.css.

document.addEventListener("click", ({ target }) => {
  const toggle = target.closest?.(".filters__toggle");
  toggle?.setAttribute("aria-expanded", String(toggle.getAttribute("aria-expanded") !== "true"));
});
