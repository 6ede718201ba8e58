// The messages of a live tap: their rows, the one that is open, and their export. The markup comes from Warren's own
// templates. Only the open message's card is in the DOM.

export class TapList {
  #messages = new Map();
  #opened = null;
  #rows;
  #pane;

  constructor(rows, pane) {
    this.#rows = rows;
    this.#pane = pane;
    rows.addEventListener("click", (event) => {
      const message = this.#messages.get(Number(event.target.closest("tr")?.dataset.number));
      if (!message) return;
      event.preventDefault();
      this.#open(message);
      pane.scrollIntoView({ block: "nearest" });
    });
    rows.closest("[tabindex]").addEventListener("keydown", (event) => {
      const step = { ArrowDown: -1, ArrowUp: 1 }[event.key];
      if (!step) return;
      event.preventDefault();
      const { visible } = this;
      const index = visible.indexOf(this.#opened);
      const next = index < 0 ? visible.at(-1) : visible[index + step];
      if (!next) return;
      this.#open(next);
      next.row.querySelector("a").focus();
    });
    pane.addEventListener("click", (event) => {
      if (event.target.closest("[data-tap-download]")) save([this.#opened], `message-${this.#opened.number}.json`);
    });
  }

  /** The messages that match the search, oldest first. */
  get visible() {
    return [...this.#messages.values()].filter(({ row }) => !row.hidden);
  }

  get hasMasks() {
    return this.visible.some(({ json }) => json?.includes('"x-warren-masked"'));
  }

  apply({ messages, matches, oldest }) {
    for (const { number, row } of this.#messages.values()) if (number in matches) row.hidden = !matches[number];
    if (Object.keys(matches).length && !this.visible.includes(this.#opened)) this.#open(null);
    for (const message of messages) {
      this.#rows.insertAdjacentHTML("afterbegin", message.row);
      const row = this.#rows.firstElementChild;
      row.dataset.number = message.number;
      this.#messages.set(message.number, { ...message, row });
    }
    for (const { number, row } of this.#messages.values()) {
      if (number >= oldest) break;
      row.remove();
      this.#messages.delete(number);
    }
    if (!this.#opened) this.#open(this.visible.at(-1));
  }

  clear() {
    this.#messages.clear();
    this.#rows.replaceChildren();
    this.#open(null);
  }

  /** Save the visible messages, and return how many were too large. */
  export() {
    const complete = this.visible.filter(({ json }) => json);
    if (complete.length) save(complete, "messages.jsonl");
    return this.visible.length - complete.length;
  }

  #open(message) {
    this.#opened?.row.querySelector("a").removeAttribute("aria-current");
    this.#opened = message;
    message?.row.querySelector("a").setAttribute("aria-current", "true");
    this.#pane.innerHTML = message?.card ?? "";
  }
}

function save(messages, name) {
  const href = URL.createObjectURL(new Blob(messages.map(({ json }) => `${json}\n`)));
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}
