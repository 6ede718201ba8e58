// A destructive button stays disabled until the user types the object's name. The server checks the name too.

function updateButton(input) {
  const button = document.getElementById(input.dataset.enables);
  if (button) button.disabled = input.value !== input.dataset.mustEqual;
}

function updateButtons(root) {
  for (const input of root.querySelectorAll("[data-must-equal]")) updateButton(input);
}

updateButtons(document);
// Content that is loaded later can also contain these buttons.
document.addEventListener("htmx:load", (event) => updateButtons(event.target));
document.addEventListener("input", (event) => {
  if (event.target.matches?.("[data-must-equal]")) updateButton(event.target);
});
