// Shows a toast when an htmx request fails. The page keeps its current content.

const DURATION_MS = 8000;

function getContainer() {
  let container = document.querySelector(".toasts");
  if (!container) {
    container = document.createElement("div");
    container.className = "toasts toasts--corner";
    container.setAttribute("role", "status");
    document.body.append(container);
  }
  return container;
}

/** Show a message for a few seconds. */
export function showToast(message) {
  const toast = document.createElement("div");
  toast.className = "toast";
  const icon = document.getElementById("toast-icon").content.cloneNode(true);
  const text = document.createElement("div");
  text.textContent = message;
  toast.append(icon, text);
  getContainer().append(toast);
  setTimeout(() => toast.remove(), DURATION_MS);
}

document.addEventListener("click", ({ target }) => {
  const result = target.closest?.("[data-dismiss]")?.closest(".callout");
  if (!result) return;
  result.remove();
  document.getElementById("main").focus({ preventScroll: true });
});

document.addEventListener("htmx:responseError", (event) => {
  const { status } = event.detail.xhr;
  // A 401 response includes the sign-in URL, and htmx redirects to it.
  if (status === 401) return;
  showToast(
    status === 403
      ? "You no longer have access. Reload the page."
      : status === 404
        ? "This object no longer exists. Reload the page."
        : `Part of this page could not be updated (error ${status}). The data shown may be stale.`,
  );
});
for (const name of ["htmx:sendError", "htmx:timeout"]) {
  document.addEventListener(name, () => showToast("Warren is not responding. The data shown may be stale."));
}
