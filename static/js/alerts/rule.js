// The threshold in an alert rule's backtest. Dragging the line on the chart, or the slider below it, updates the form
// field. The server re-renders the chart when the drag ends.

const getSlider = () => document.querySelector("[data-threshold]");

function setThreshold(value) {
  const slider = getSlider();
  const line = document.querySelector("#rule-past .plot-threshold");
  const { min, max } = slider;
  const fraction = (Number(value) - Number(min)) / (Number(max) - Number(min));
  line.style.top = `${100 * (1 - fraction)}%`;
  const text = `${Number(value).toLocaleString("en-US")} ${slider.dataset.threshold}`.trim();
  line.firstElementChild.textContent = text;
  // The server refuses a count of 1.125 as ambiguous, and accepts 1.1250.
  document.getElementById("f-threshold").value = /\.\d{3}$/.test(value) ? `${value}0` : value;
}

function dispatchChange() {
  document.getElementById("f-threshold").dispatchEvent(new Event("change", { bubbles: true }));
}

// A rule without a name is named after its condition.
document.addEventListener("htmx:afterSettle", () => {
  const [field, preview] = ['#rule-form [name="name"]', "#rule-says"].map((one) => document.querySelector(one));
  if (field && preview) field.placeholder = preview.dataset.name;
});

document.addEventListener("input", ({ target }) => {
  if (target === getSlider()) setThreshold(target.value);
});
// Stop the event in the capture phase. Otherwise it would also fire the `change` trigger of the surrounding chart.
document.addEventListener(
  "change",
  (event) => {
    if (event.target !== getSlider()) return;
    event.stopPropagation();
    dispatchChange();
  },
  true,
);

document.addEventListener("pointerdown", (event) => {
  const line = event.target.closest?.("#rule-past .plot-threshold");
  const slider = getSlider();
  if (!line || !slider) return;
  event.preventDefault();
  const box = line.parentElement.getBoundingClientRect();
  const move = ({ clientY }) => {
    const fraction = Math.min(1, Math.max(0, 1 - (clientY - box.top) / box.height));
    slider.value = String(Number(slider.min) + fraction * (Number(slider.max) - Number(slider.min)));
    setThreshold(slider.value);
  };
  const end = () => {
    removeEventListener("pointermove", move);
    removeEventListener("pointerup", end);
    removeEventListener("pointercancel", end);
    dispatchChange();
  };
  addEventListener("pointermove", move);
  addEventListener("pointerup", end);
  addEventListener("pointercancel", end);
});
