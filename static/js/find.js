// The field that every page has suggests while somebody types. Arrows choose, Enter goes there (or, with nothing
// chosen, to all that was found), Esc closes.

const WAIT_MS = 120;

const field = document.getElementById("find");
const list = document.getElementById("find-hits");
let timer = 0;
let asked = "";
let chosen = null;

function show(open) {
  list.hidden = !open;
  field.setAttribute("aria-expanded", String(open));
  if (!open) choose(null);
}

function choose(option) {
  chosen?.removeAttribute("aria-selected");
  chosen = option;
  chosen?.setAttribute("aria-selected", "true");
  chosen?.scrollIntoView({ block: "nearest" });
  if (chosen) field.setAttribute("aria-activedescendant", chosen.id);
  else field.removeAttribute("aria-activedescendant");
}

async function suggest() {
  const text = field.value.trim();
  asked = text;
  if (!text) {
    show(false);
    return;
  }
  try {
    const answer = await fetch(`${field.dataset.suggestions}?${new URLSearchParams({ q: text })}`, {
      headers: { "HX-Request": "true" },
    });
    // Somebody has typed on, or is gone: what is asked for next counts.
    if (!answer.ok || answer.redirected || text !== asked || document.activeElement !== field) return;
    choose(null);
    list.innerHTML = await answer.text();
    show(true);
  } catch {
    // Enter still asks for the whole page.
    show(false);
  }
}

function move(step) {
  const options = [...list.querySelectorAll("[role=option]:not([aria-disabled])")];
  if (!options.length) return;
  const next = options.indexOf(chosen) + step;
  // One step before the first, or behind the last, is the field itself.
  choose(options[next === -2 ? options.length - 1 : next] ?? null);
}

function pressed(event) {
  if (event.isComposing || event.ctrlKey || event.metaKey || event.altKey) return;
  if (event.key === "ArrowDown" || event.key === "ArrowUp") {
    event.preventDefault();
    if (list.hidden) suggest();
    else move(event.key === "ArrowDown" ? 1 : -1);
  } else if (event.key === "Enter" && chosen) {
    event.preventDefault();
    chosen.click();
  } else if (event.key === "Escape" && chosen) {
    event.preventDefault();
    choose(null);
  }
}

if (field && list) {
  field.addEventListener("input", () => {
    clearTimeout(timer);
    timer = setTimeout(suggest, WAIT_MS);
  });
  field.addEventListener("focus", () => {
    if (field.value.trim()) suggest();
  });
  field.addEventListener("keydown", pressed);
  field.addEventListener("blur", () => {
    asked = "";
    show(false);
  });
  // A click would take the focus first, and with it the list.
  list.addEventListener("pointerdown", (event) => event.preventDefault());
}

// The page of what was found: arrows go through it, and back to its field.
document.addEventListener("keydown", (event) => {
  const here = document.getElementById("find-here");
  if (!here || event.defaultPrevented || (event.key !== "ArrowDown" && event.key !== "ArrowUp")) return;
  const links = [...document.querySelectorAll("#found .note a")];
  const now = links.indexOf(document.activeElement);
  if (!links.length || (now < 0 && document.activeElement !== here)) return;
  event.preventDefault();
  const next = now + (event.key === "ArrowDown" ? 1 : -1);
  (links[Math.min(next, links.length - 1)] ?? here).focus({ focusVisible: true });
});
