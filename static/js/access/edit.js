// The form for editing permissions. Once the user and vhost are entered, fill the fields with the broker's current
// values. Fields that were edited in the meantime are not overwritten.

document.addEventListener("htmx:beforeSwap", (event) => {
  const { target, serverResponse, xhr } = event.detail;
  if (target.id !== "edit-values" || xhr.status !== 200) return;
  event.detail.shouldSwap = false;
  const response = new DOMParser().parseFromString(serverResponse, "text/html");
  for (const field of target.querySelectorAll("input")) {
    const loaded = response.getElementById(field.id);
    if (!loaded || (field.type !== "hidden" && field.value !== field.defaultValue)) continue;
    field.defaultValue = field.value = loaded.value;
    field.dispatchEvent(new Event("input", { bubbles: true }));
  }
});
