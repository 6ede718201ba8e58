// Shows messages in a corner, where they outlast the page: failed htmx requests, and the results of submissions.js.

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

/** Show the callouts of shell/result.html until the user dismisses them. */
export function showResults(callouts) {
  for (const callout of callouts) {
    // An Undo button must not be offered twice.
    callout.addEventListener("submit", () => setTimeout(() => callout.remove()));
    getContainer().append(callout);
  }
  removeRepeatedResults();
}

/** The next page and a late response can both bring the same flash message. */
export function removeRepeatedResults() {
  const onPage = new Set([...document.querySelectorAll("#results .callout p")].map((text) => text.textContent));
  for (const text of document.querySelectorAll(".toasts .callout p")) {
    if (onPage.has(text.textContent)) text.closest(".callout").remove();
  }
}

/** Show a result. Its `action` has a `text`, and either an `href` or a function `run`. */
export function showResult(tone, message, action) {
  const callout = document.getElementById("result-tones").content.querySelector(`.callout--${tone}`).cloneNode(true);
  const text = callout.querySelector("p");
  text.textContent = message;
  if (action) {
    const button = document.createElement(action.href ? "a" : "button");
    Object.assign(button, { className: "btn btn--s", href: action.href, onclick: action.run });
    button.textContent = action.text;
    button.dataset.dismiss = "";
    text.after(button);
  }
  showResults([callout]);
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
