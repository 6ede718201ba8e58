// Switches a message between its body, headers and properties.

document.addEventListener("click", (event) => {
  const button = event.target.closest?.("[data-show-part]");
  const pane = button?.closest(".message");
  if (!pane) return;
  for (const other of pane.querySelectorAll("[data-show-part]")) other.ariaPressed = String(other === button);
  for (const part of pane.querySelectorAll("[data-part]")) part.hidden = part.dataset.part !== button.dataset.showPart;
});
