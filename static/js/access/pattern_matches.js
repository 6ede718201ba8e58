// <pattern-matches> lists what a permission pattern matches while you type. The server does the matching, because
// JavaScript's regular expressions differ from the broker's. See templates/access/pattern_matches.html.

const DEBOUNCE_MS = 250;

class PatternMatches extends HTMLElement {
  #field;
  #url;
  #timer;
  #request;

  connectedCallback() {
    this.#field = this.closest("form").elements[this.dataset.field];
    const descriptions = [this.#field.getAttribute("aria-describedby"), this.querySelector("[data-summary]").id];
    this.#field.setAttribute("aria-describedby", descriptions.join(" ").trim());
    this.#field.form.addEventListener("input", () => this.#schedule(DEBOUNCE_MS));
    this.#schedule(0);
  }

  disconnectedCallback() {
    this.#cancel();
  }

  #cancel() {
    clearTimeout(this.#timer);
    this.#request?.abort();
  }

  #schedule(delay) {
    const url = new URL(this.dataset.url, location.href);
    url.searchParams.set("pattern", this.#field.value);
    for (const name of ["user", "vhost"]) {
      const field = this.#field.form.elements[name];
      if (field) url.searchParams.set(name, field.value);
    }
    if (url.href === this.#url) return;
    this.#url = url.href;
    this.#cancel();
    this.ariaBusy = "true";
    this.#timer = setTimeout(() => this.#load(url), delay);
  }

  async #load(url) {
    this.#request = new AbortController();
    const { signal } = this.#request;
    try {
      // A redirect leads to the sign-in page.
      const response = await fetch(url, { signal, redirect: "error" });
      if (!response.ok) throw new Error(`Status ${response.status}`);
      const page = new DOMParser().parseFromString(await response.text(), "text/html");
      signal.throwIfAborted();
      this.#show(page.querySelector("[data-summary]").childNodes, page.querySelector("[data-names]").childNodes);
    } catch (error) {
      if (signal.aborted) return;
      console.warn(error);
      this.#url = null;
      this.#show(["Can't load matches. Edit the pattern to try again, or reload the page."], []);
    }
  }

  #show(summary, names) {
    const expanded = [...this.querySelectorAll("details[open]")].map((list) => list.dataset.group);
    const focused = this.querySelector("details:focus-within")?.dataset.group;
    // In a scrolled dialog, shrinking would move the field back and forth while you type.
    const isTyping = document.activeElement === this.#field && !expanded.length;
    this.style.minHeight = isTyping ? `${this.offsetHeight}px` : "";
    this.querySelector("[data-summary]").replaceChildren(...summary);
    this.querySelector("[data-names]").replaceChildren(...names);
    for (const list of this.querySelectorAll("details")) {
      list.open = expanded.includes(list.dataset.group);
      if (list.dataset.group === focused) list.querySelector("summary").focus();
    }
    this.ariaBusy = null;
  }
}

customElements.define("pattern-matches", PatternMatches);
