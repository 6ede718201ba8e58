// Applies the saved theme. This is a classic script in <head>, so it runs before the first paint and the page never
// flashes in the wrong theme.
(() => {
  try {
    const saved = localStorage.getItem("theme");
    if (saved === "light" || saved === "dark") document.documentElement.dataset.theme = saved;
  } catch {
    // localStorage is blocked, so use the system theme.
  }
})();
