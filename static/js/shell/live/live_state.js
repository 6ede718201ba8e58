// Shows the status of live updates: an indicator in the top bar, and warning banners above the page.

const SVG = "http://www.w3.org/2000/svg";

/** Set the top bar's indicator. `state` is live, late, paused, reconnecting or stopped. `link` is {text, address}. */
export function setStatus(state, label, link) {
  const indicator = document.getElementById("live-state");
  if (!indicator) return;
  if (indicator.dataset.state === state && indicator.dataset.words === label) return;
  indicator.dataset.state = state;
  indicator.dataset.words = label;
  indicator.replaceChildren(label);
  if (link) indicator.append(" · ", createLink(link));
}

/** Show a banner above the page, or update the existing banner of the same kind. */
export function showBanner(kind, message, link) {
  const existing = document.querySelector(`[data-live-notice="${kind}"]`);
  if (existing) {
    const paragraph = existing.querySelector("p");
    if (paragraph.firstChild.nodeValue !== message) paragraph.firstChild.nodeValue = message;
    return;
  }
  const banner = document.createElement("div");
  banner.className = "callout callout--warning";
  banner.dataset.liveNotice = kind;
  banner.dataset.keep = "";
  banner.setAttribute("role", "status");
  const paragraph = document.createElement("p");
  paragraph.append(document.createTextNode(message));
  if (link) paragraph.append(" ", createLink(link));
  banner.append(createIcon(), paragraph);
  document.getElementById("main")?.prepend(banner);
}

export function removeBanner(kind) {
  document.querySelector(`[data-live-notice="${kind}"]`)?.remove();
}

/** Report a connection lost at `since`. `shownAt` is the time of the displayed data, or 0 if unknown. Both in ms. */
export function showNoConnection(since, shownAt, { noDatabase }) {
  const serverProblem = noDatabase ? "Warren’s database has been unavailable" : "No connection to Warren";
  const reason = navigator.onLine ? serverProblem : "Your browser has been offline";
  const age = shownAt > 0 ? `Showing data from ${formatTime(shownAt)}.` : "The data may be stale.";
  showBanner("lost", `${reason} since ${formatTime(since)}. ${age} Reconnecting…`);
}

/** Report that the WebSocket is blocked or gets no response, so the page only refreshes periodically. */
export function showNoWebsocket(seconds, { isBlocked }) {
  removeBanner("lost");
  if (!isBlocked) {
    setStatus("stopped", "Not live");
    showBanner("no-websocket", "Live updates aren’t responding, so this page only refreshes periodically.");
    return;
  }
  setStatus("late", `Updated every ${seconds} s`);
  showBanner(
    "no-websocket",
    `A proxy is blocking WebSockets, so this page only refreshes every ${seconds} s. ` +
      "Ask your administrator to allow WebSocket upgrades for /ws/live.",
  );
}

function formatTime(ms) {
  return new Date(ms).toLocaleTimeString("en-GB", { timeZone: document.body.dataset.zone });
}

function createLink({ text, address }) {
  const link = document.createElement("a");
  link.href = address;
  link.textContent = text;
  return link;
}

function createIcon() {
  const use = document.createElementNS(SVG, "use");
  use.setAttribute("href", "#i-s-stale");
  const svg = document.createElementNS(SVG, "svg");
  for (const [name, value] of [
    ["class", "ic st__i st__i--warning"],
    ["viewBox", "0 0 16 16"],
    ["aria-hidden", "true"],
  ]) {
    svg.setAttribute(name, value);
  }
  svg.append(use);
  return svg;
}
