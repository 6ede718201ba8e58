// Copy buttons: `data-copy` holds the text.

const RESET_MS = 2000;

/** Copy text and return whether it worked. Plain HTTP has no Clipboard API, so fall back to a selection. */
export async function copyText(text, button) {
  try {
    await navigator.clipboard.writeText(text);
    return true;
  } catch {
    const field = document.createElement("textarea");
    field.className = "vh";
    field.value = text;
    // Next to the button, because everything outside an open modal is inert.
    button.after(field);
    field.select();
    const copied = document.execCommand("copy");
    field.remove();
    button.focus();
    return copied;
  }
}

document.addEventListener("click", async (event) => {
  const button = event.target.closest("[data-copy]");
  if (!button) return;
  const label = button.querySelector("[aria-live]");
  label.textContent = (await copyText(button.dataset.copy, button)) ? "Copied" : "Copy failed";
  setTimeout(() => (label.textContent = "Copy"), RESET_MS);
});
