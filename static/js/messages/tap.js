// The Watch live page. Only a click starts a tap: after a lost connection, the user decides again.

import { duration } from "../core/duration.js";
import { onPage } from "../core/page.js";
import { attachTap } from "../shell/live/live.js";
import { TapList } from "./tap_list.js";

const format = (count) => count.toLocaleString("en-US");
const find = (name) => document.getElementById(`tap-${name}`);

function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

function showError(text) {
  find("error").hidden = !text;
  setText(find("error").querySelector("p"), text);
}

function showCoverage({ summary, blind_spots: blindSpots }) {
  if (!summary) return;
  setText(find("summary"), summary);
  const list = find("blind-spots");
  if (!list || list.textContent === blindSpots.join("")) return;
  const items = blindSpots.map((textContent) => Object.assign(document.createElement("li"), { textContent }));
  list.replaceChildren(...items);
}

function showCounts(status, isSearching) {
  const { received = 0, not_matching: notMatching, waiting, missed, failed, unbound_s: unboundS } = status;
  const counts = [`${format(received)} received`];
  if (notMatching) counts.push(`${format(notMatching)} not matching`);
  if (waiting) counts.push(`${format(waiting)} waiting`);
  setText(find("counts"), counts.join(" · "));
  find("missed").hidden = !missed;
  if (!missed) return;
  const advice = isSearching ? "Missed messages weren’t searched." : "Search to narrow the list.";
  const count = `${failed ? "at least " : ""}${format(missed)} of ${format(received)}`;
  const gaps = unboundS ? `, and skipped ${duration(unboundS)} of traffic to spare the broker` : "";
  setText(find("missed"), `This is a sample: missed ${count} received messages${gaps}. ${advice}`);
}

class TapPage {
  #list = new TapList(find("rows"), find("open"));
  #search = find("search").querySelector("input");
  #send = null;
  #id = 0;
  // The fields of a tap that hasn't started yet. The previous messages stay until it does.
  #pending = null;
  #isPaused = false;
  #status = { state: "ended" };

  constructor() {
    find("plan").addEventListener("submit", (event) => {
      event.preventDefault();
      this.#start(Object.fromEntries(new FormData(event.target)));
    });
    find("stop").addEventListener("click", () => this.#send({ op: "tap_stop" }));
    find("pause").addEventListener("click", () => {
      this.#isPaused = !this.#isPaused;
      this.#read();
      this.#render();
    });
    find("export").addEventListener("click", () => {
      const omitted = this.#list.export();
      const { waiting } = this.#status;
      const notes = [];
      if (omitted) notes.push(`${format(omitted)} over 1 MiB (use “warren messages tail”)`);
      if (waiting) notes.push(`${format(waiting)} still waiting to be listed`);
      showError(notes.length ? `Not all messages were exported: ${notes.join(", and ")}.` : "");
    });
    this.#search.addEventListener("input", () => this.#read());
    find("start").disabled = false;
  }

  #start(fields) {
    this.#id += 1;
    this.#isPaused = false;
    this.#status = { state: "starting" };
    this.#search.disabled = false;
    this.#pending = fields;
    showError("");
    this.#send = attachTap({ frame: (frame) => this.#handleFrame(frame), lost: (reason) => this.#fail(reason) });
    this.#send({ op: "tap_start", id: this.#id, ...fields, broker: Number(fields.broker) });
    this.#read();
    this.#render();
    find("pause").focus();
  }

  /** Request the next frame. The server sends none without this, so a stalled page has no backlog. */
  #read() {
    this.#send({ op: "tap_read", search: this.#search.value, paused: this.#isPaused });
  }

  #handleFrame(frame) {
    if (frame.id !== this.#id) return;
    if (frame.error) {
      this.#fail(frame.error);
      return;
    }
    const { status } = frame;
    this.#status = { ...status, searching: frame.searching };
    if (this.#pending && (status.state === "running" || status.received)) {
      this.#list.clear();
      find("unmasked").hidden = !this.#pending.reveal?.trim();
      find("plan").reset();
      this.#pending = null;
    }
    this.#list.apply(frame);
    this.#search.disabled = Boolean(this.#pending);
    if (status.failed) showError(status.end_reason);
    showCoverage(status);
    setText(find("footer"), `Stops in ${duration(frame.seconds_left)}. ${frame.rate}`);
    this.#render();
    if (status.state !== "ended" || frame.searching || (status.waiting && !this.#isPaused)) this.#read();
  }

  #fail(reason) {
    const { state, missed = 0, waiting = 0 } = this.#status;
    if (state !== "ended") showError(reason);
    this.#status = { ...this.#status, state: "ended", missed: missed + waiting, waiting: 0, searching: false };
    // The server does the searching.
    this.#search.disabled = true;
    this.#render();
  }

  #describeState() {
    const { state, failed, end_reason: reason } = this.#status;
    if (state === "starting") return "Starting…";
    if (this.#status.searching) return "Searching…";
    if (state === "running") return this.#isPaused ? "Paused" : "Watching";
    if (this.#status.waiting && !this.#isPaused) return "Listing the last messages…";
    return failed || !reason ? "Stopped" : reason.replace(/\.$/, "");
  }

  #render() {
    const { state, waiting, received } = this.#status;
    const hasEnded = state === "ended";
    const isEmpty = !this.#list.visible.length;
    const isSearching = Boolean(this.#search.value.trim());
    for (const element of document.querySelectorAll("[data-while-stopped]")) element.hidden = !hasEnded;
    if (hasEnded && document.activeElement === find("stop")) find("start").focus();
    find("viewer").hidden = hasEnded && isEmpty && !received && !find("error").hidden;
    find("stop").hidden = hasEnded;
    find("pause").hidden = hasEnded && !(waiting && this.#isPaused);
    find("export").disabled = isEmpty || this.#status.searching;
    find("export").lastChild.textContent = this.#list.hasMasks ? "Export masked copy" : "Export";
    find("list").hidden = isEmpty;
    find("empty").hidden = !isEmpty;
    find("discarding").hidden = !isSearching || hasEnded;
    find("counts").hidden = Boolean(this.#pending);
    find("footer").hidden = state !== "running";
    setText(find("empty").querySelector("b"), isSearching ? "No matches seen" : "No messages seen");
    setText(find("pause"), this.#isPaused ? "Resume" : "Pause");
    setText(find("state"), this.#describeState());
    showCounts(this.#status, isSearching);
  }
}

onPage(() => find("viewer") && new TapPage());
