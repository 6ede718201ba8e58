// Where the page says how live it is: a word in the top bar, and what nobody may overlook above the page.

const SVG = "http://www.w3.org/2000/svg";

/** Set the word in the top bar; `state` is live, late, paused, reconnecting or stopped; `link` is {text, address}. */
export function say(state, words, link) {
  const place = document.getElementById("live-state");
  if (!place) return;
  if (place.dataset.state === state && place.dataset.words === words) return;
  place.dataset.state = state;
  place.dataset.words = words;
  place.replaceChildren(words);
  if (link) place.append(" · ", anchor(link));
}

/** Say something above the page, in place of what was said of the same kind. */
export function notice(kind, sentence, link) {
  const there = document.querySelector(`[data-live-notice="${kind}"]`);
  if (there) {
    const words = there.querySelector("p");
    if (words.firstChild.nodeValue !== sentence) words.firstChild.nodeValue = sentence;
    return;
  }
  const box = document.createElement("div");
  box.className = "callout callout--warning";
  box.dataset.liveNotice = kind;
  box.dataset.keep = "";
  box.setAttribute("role", "status");
  const words = document.createElement("p");
  words.append(document.createTextNode(sentence));
  if (link) words.append(" ", anchor(link));
  box.append(icon(), words);
  document.getElementById("main")?.prepend(box);
}

/** Take back what was said of a kind. */
export function clear(kind) {
  document.querySelector(`[data-live-notice="${kind}"]`)?.remove();
}

/** Say that nothing came since a moment; `shownAt` is that of the figures. Both in milliseconds, 0 if unknown. */
export function sayNoConnection(since, shownAt, { noDatabase }) {
  const warren = noDatabase ? "Warren’s database has been unavailable" : "No connection to Warren";
  const why = navigator.onLine ? warren : "Your browser has been offline";
  const age = shownAt > 0 ? `Showing data from ${clock(shownAt)}.` : "The data may be stale.";
  notice("lost", `${why} since ${clock(since)}. ${age} Reconnecting…`);
}

/** Say that the page is only asked for again now and then, and why. */
export function sayNoWebsocket(seconds) {
  clear("lost");
  say("late", `Updated every ${seconds} s`);
  notice(
    "no-websocket",
    `A proxy is blocking WebSockets, so this page only refreshes every ${seconds} s. ` +
      "Ask your administrator to allow WebSocket upgrades for /ws/live.",
  );
}

function clock(ms) {
  return new Date(ms).toLocaleTimeString("en-GB");
}

function anchor({ text, address }) {
  const link = document.createElement("a");
  link.href = address;
  link.textContent = text;
  return link;
}

function icon() {
  const use = document.createElementNS(SVG, "use");
  use.setAttribute("href", "#i-s-stale");
  const found = document.createElementNS(SVG, "svg");
  for (const [name, value] of [
    ["class", "ic st__i st__i--warning"],
    ["viewBox", "0 0 16 16"],
    ["aria-hidden", "true"],
  ]) {
    found.setAttribute(name, value);
  }
  found.append(use);
  return found;
}
