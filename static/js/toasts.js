// What went wrong with a part of the page that htmx asked for, as a sentence in the corner. The page keeps what it
// showed.

const KEEP_MS = 8000;

function corner() {
  let box = document.querySelector(".toasts");
  if (!box) {
    box = document.createElement("div");
    box.className = "toasts toasts--corner";
    box.setAttribute("role", "status");
    document.body.append(box);
  }
  return box;
}

/** Show a sentence for some seconds. */
export function toast(sentence) {
  const note = document.createElement("div");
  note.className = "toast";
  const icon = document.getElementById("toast-icon").content.cloneNode(true);
  const text = document.createElement("div");
  text.textContent = sentence;
  note.append(icon, text);
  corner().append(note);
  setTimeout(() => note.remove(), KEEP_MS);
}

document.addEventListener("click", ({ target }) => {
  const result = target.closest?.("[data-dismiss]")?.closest(".callout");
  if (!result) return;
  result.remove();
  document.getElementById("main").focus({ preventScroll: true });
});

document.addEventListener("htmx:responseError", (event) => {
  const { status } = event.detail.xhr;
  // 401 comes with the address of the sign-in page, and htmx goes there.
  if (status === 401) return;
  toast(
    status === 403
      ? "You no longer have access. Reload the page."
      : status === 404
        ? "This object no longer exists. Reload the page."
        : `Part of this page could not be updated (error ${status}). The data shown may be stale.`,
  );
});
for (const name of ["htmx:sendError", "htmx:timeout"]) {
  document.addEventListener(name, () => toast("Warren is not responding. The data shown may be stale."));
}
