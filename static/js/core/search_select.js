// A select that shows its first options and a search for the rest (templates/core/forms/search_select.html).

const SHOWN = 8;
const GAP_PX = 4;
const MENU = ".search-select > [popover]";

const getSelect = (menu) => menu.parentElement.querySelector("select");
const getButton = (menu) => menu.previousElementSibling;
const listItems = (menu) => [...menu.querySelectorAll("[role=option]")];

function createElement(tag, attributes, text = "") {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.textContent = text;
  return element;
}

function fillMenu(menu) {
  const search = createElement("input", {
    class: "input",
    placeholder: "Search",
    autocomplete: "off",
    autofocus: "",
    role: "combobox",
    "aria-label": "Search options",
    "aria-expanded": "true",
    "aria-controls": `${menu.id}-list`,
  });
  const list = createElement("div", { id: `${menu.id}-list`, role: "listbox", "aria-label": "Options" });
  menu.replaceChildren(search, list, createElement("p", { class: "hint", role: "status" }));
  showMatches(menu);
}

// Open toward the side with more space.
function placeMenu(menu) {
  const { left, top, bottom, width } = getButton(menu).getBoundingClientRect();
  const below = innerHeight - bottom;
  const [start, end] = below >= top ? [`${bottom + GAP_PX}px`, "auto"] : ["auto", `${innerHeight - top + GAP_PX}px`];
  menu.style.inset = `${start} auto ${end} min(${left}px, 100vw - var(--width) - ${GAP_PX}px)`;
  menu.style.setProperty("--width", `max(${width}px, 260px)`);
  menu.style.setProperty("--space", `${Math.max(below, top) - 2 * GAP_PX}px`);
}

function showMatches(menu) {
  const [search, list, status] = menu.children;
  const options = [...getSelect(menu).options];
  const words = search.value.toLowerCase().split(/\s+/);
  const isMatch = ({ text, value }) => words.every((word) => `${text} ${value}`.toLowerCase().includes(word));
  const matches = search.value ? options.filter(isMatch) : options.slice(0, SHOWN);
  const items = matches.map(({ index, text }) =>
    createElement("div", { class: "pop__i", id: `${menu.id}-${index}`, role: "option", "data-index": index }, text),
  );
  list.replaceChildren(...items);
  if (search.value) status.textContent = matches.length ? "" : "No match.";
  else status.textContent = options.length > SHOWN ? `Type to search ${options.length - SHOWN} more.` : "";
  highlight(menu, items[search.value ? 0 : getSelect(menu).selectedIndex]);
}

function highlight(menu, item) {
  for (const other of listItems(menu)) other.setAttribute("aria-selected", other === item);
  menu.firstElementChild.setAttribute("aria-activedescendant", item?.id ?? "");
  item?.scrollIntoView({ block: "nearest" });
}

function closeMenu(menu) {
  menu.hidePopover();
  getButton(menu).focus();
}

function choose(menu, item) {
  const select = getSelect(menu);
  const option = select.options[item.dataset.index];
  closeMenu(menu);
  if (option.selected) return;
  option.selected = true;
  getButton(menu).textContent = option.text;
  for (const type of ["input", "change"]) select.dispatchEvent(new Event(type, { bubbles: true }));
}

// The menu's events are captured and stopped, so that the surrounding form doesn't treat a search as an edit.
function listen(type, handle) {
  const capture = (event) => {
    const menu = event.target.closest?.(MENU);
    if (!menu) return;
    event.stopPropagation();
    handle?.(menu, event);
  };
  addEventListener(type, capture, true);
}

listen("beforetoggle", (menu, { newState }) => {
  getButton(menu).setAttribute("aria-expanded", newState === "open");
  if (newState !== "open") return;
  fillMenu(menu);
  placeMenu(menu);
});
listen("input", showMatches);
listen("change");
listen("click", (menu, { target }) => target.matches("[role=option]") && choose(menu, target));
listen("keydown", (menu, event) => {
  const items = listItems(menu);
  const index = items.findIndex((item) => item.ariaSelected === "true");
  const actions = {
    ArrowDown: () => highlight(menu, items[(index + 1) % items.length]),
    ArrowUp: () => highlight(menu, items.at(Math.max(index, 0) - 1)),
    Enter: () => items[index] && choose(menu, items[index]),
    Escape: () => closeMenu(menu),
    Tab: () => closeMenu(menu),
  };
  if (!(event.key in actions)) return;
  if (event.key !== "Tab") event.preventDefault();
  actions[event.key]();
});
