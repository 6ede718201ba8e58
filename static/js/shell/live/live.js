// Live updates over one WebSocket per tab. See docs/reference/integrate/live-protocol.md for the protocol. Every
// element with `data-topic` gets a subscription. Frames are applied once per animation frame and only then
// acknowledged, so that a slow browser receives the latest data instead of a backlog.
//
// API for other modules:
//   subscribe(topic, params, handlers, name?) → { name, resubscribe(params), unsubscribe() }
//   resubscribe(name, params)   the subscription of `<main data-topic>` is named "page"
//   handlers: { frame(frame, view) }, optional; `view` is the full state after the frame.

import { basePath } from "../../core/base_path.js";
import { isPageInUse } from "../../core/edited_forms.js";
import { getPageSignal, onPage, waitForPaint } from "../../core/page.js";
import { setClock } from "./cells.js";
import { applied, emptyView } from "./frames.js";
import { SHORT_TIMEOUT_S, SubscriptionHealth, computeBackoffMs } from "./health.js";
import { removeBanner, showBanner, setStatus, showNoConnection, showNoWebsocket } from "./live_state.js";
import { showCells, showCharts } from "./render.js";
import { createPageRefresher, isPageLive } from "../../core/refresh.js";
import { setRowOrder } from "../../common/rows.js";

// The longest delay between retries while Warren's database is unavailable.
const DATABASE_RETRY_MS = 5_000;
// Show a warning banner after being disconnected for this long.
const BANNER_DELAY_MS = 15_000;
// After this many failures, fetch the page over HTTP. If that works, fall back to refreshing the page periodically.
const FALLBACK_FAILURES = 3;
const FALLBACK_REFRESH_MS = 10_000;
const SESSION_RETRY_MS = 1_000;
// The socket closes after this long on a page without live data, where nothing would notice if it died.
const UNUSED_MS = 20_000;
// If the one-second timer takes this long, the computer was asleep and the connection is probably dead.
const SLEEP_THRESHOLD_MS = 10_000;

const NOT_SIGNED_IN = 4401;
const NO_DATABASE = 1013;
const TOO_MANY_FAULTS = 4400;

const subscriptions = new Map();
let socket = null;
let stopped = false;
let failures = 0;
let lostAt = 0;
let noDatabase = false;
let httpWorks = false;
// Whether the last failed connection was opened, in which case no proxy is blocking it.
let wasOpened = false;
let lastCheckAt = Date.now();
let lastSeq = 0;
let timer = 0;
let pendingFrames = new Map();
let pendingAcks = [];
let scheduled = false;
// The handlers of the page's live tap, and its messages that wait for the socket to open.
let tap = null;
let refresher;
let usedAt = Date.now();
let pageNumber = 0;

// Each page has its own subscription names, because frames for the previous page may still be on their way.
const getWireName = (name) => (pageNumber ? `${name}.${pageNumber}` : name);
const findByWireName = (sub) => [...subscriptions.values()].find(({ name }) => getWireName(name) === sub);

/** Subscribe to a topic. Returns a handle for changing the parameters and unsubscribing. */
export function subscribe(topic, params = {}, handlers = {}, name = `s${subscriptions.size + 1}-${Date.now()}`) {
  const health = new SubscriptionHealth();
  const subscription = { name, topic, params, handlers, health, view: emptyView(), element: null };
  subscriptions.set(name, subscription);
  // A socket that has yet to open subscribes by itself.
  if (socket?.readyState === WebSocket.OPEN) {
    waitForPaint().then(() => {
      if (subscriptions.get(name) === subscription) send(buildSubscribe(name, topic, subscription.params));
    });
  }
  connect();
  return {
    name,
    resubscribe: (changed) => resubscribe(name, changed),
    unsubscribe: () => unsubscribe(name),
  };
}

function unsubscribe(name) {
  subscriptions.delete(name);
  send({ op: "unsubscribe", sub: getWireName(name) });
}

/** Change a subscription's parameters. The server responds immediately with the full state. */
export function resubscribe(name, params) {
  const subscription = subscriptions.get(name);
  if (!subscription) return;
  subscription.params = params;
  requestState(subscription);
}

/** Use the socket for a live tap, and return a function that sends. `lost` is called if the connection ends. */
export function attachTap({ frame, lost }) {
  tap = { frame, lost, unsent: [] };
  // A subscription opens the socket, and notices if it stops responding.
  syncSubscriptions();
  connect();
  if (stopped) queueMicrotask(() => loseTap("Not connected. Reload the page."));
  return (message) => (socket?.readyState === WebSocket.OPEN ? send(message) : tap?.unsent.push(message));
}

function loseTap(reason) {
  tap?.lost(reason);
  tap = null;
}

/** Match the subscriptions to the page's `data-topic` elements. Runs on load and after every htmx swap. */
function syncSubscriptions() {
  if (getPageSignal().aborted) return;
  const found = new Map();
  for (const element of document.querySelectorAll("[data-topic]")) {
    found.set(element.id === "main" || !element.id ? "page" : element.id, element);
  }
  for (const [name, subscription] of subscriptions) {
    if (subscription.element && !found.has(name)) unsubscribe(name);
  }
  for (const [name, element] of found) {
    const { topic, params } = element.dataset;
    const existing = subscriptions.get(name);
    if (existing?.topic === topic && existing.drawnParams === params) {
      existing.element = element;
      continue;
    }
    subscribe(topic, JSON.parse(params || "{}"), {}, name);
    Object.assign(subscriptions.get(name), { element, drawnParams: params });
    // Use the page's render time until the first frame arrives. It is behind by the time that the page took to load.
    if (!lastSeq && element.dataset.now) setClock(Number(element.dataset.now));
  }
}

// Connection

function connect() {
  if (socket || stopped || !subscriptions.size) return;
  clearTimeout(timer);
  const url = new URL(`${basePath}/ws/live`, location.href);
  url.protocol = location.protocol === "https:" ? "wss:" : "ws:";
  const newSocket = new WebSocket(url);
  socket = newSocket;
  newSocket.addEventListener("open", () => {
    if (socket !== newSocket) return;
    wasOpened = true;
    lastSeq = 0;
    if (document.hidden) send({ op: "hide" });
    for (const subscription of subscriptions.values()) requestState(subscription);
    tap?.unsent.splice(0).forEach(send);
  });
  newSocket.addEventListener("message", (event) => {
    if (socket === newSocket) handleFrame(JSON.parse(event.data));
  });
  newSocket.addEventListener("error", () => {
    if (socket === newSocket) wasOpened = false;
  });
  newSocket.addEventListener("close", (event) => {
    if (socket === newSocket) handleDisconnect(event.code);
  });
}

/** Subscribe again. The response proves that the subscription works, and makes up for missed updates. */
function requestState({ name, topic, params, health }, timeoutS) {
  send(buildSubscribe(name, topic, params));
  health.expectResponse(timeoutS);
}

function checkConnection() {
  if (document.hidden || socket?.readyState !== WebSocket.OPEN) return;
  for (const subscription of subscriptions.values()) requestState(subscription, SHORT_TIMEOUT_S);
}

function findSubscription(matches) {
  return [...subscriptions.values()].find(({ health }) => matches(health));
}

function buildSubscribe(name, topic, params) {
  return { op: "subscribe", sub: getWireName(name), topic, params, markup: true, keepalive: true };
}

function send(message) {
  if (socket?.readyState === WebSocket.OPEN) socket.send(JSON.stringify(message));
}

/** Close the socket and ignore any further events from it. */
function disconnect() {
  const dropped = socket;
  socket = null;
  dropped?.close();
  loseTap("The tap isn’t running, because the page has no WebSocket connection to Warren.");
  for (const { health } of subscriptions.values()) health.expectResponse();
}

function handleDisconnect(code) {
  disconnect();
  if (!subscriptions.size) return;
  if (code === NOT_SIGNED_IN) {
    // Changing the password in another tab rotates the session key, and the new cookie arrives a moment later.
    if (lastSeq) timer = setTimeout(connect, SESSION_RETRY_MS);
    else stopSignedOut();
    return;
  }
  if (code === TOO_MANY_FAULTS) {
    stopped = true;
    setStatus("stopped", "Not live. Reload the page.");
    showBanner("lost", "This page is no longer updating. Reload it.");
    return;
  }
  lostAt ||= performance.now();
  failures += 1;
  noDatabase = code === NO_DATABASE;
  const maxDelay = noDatabase ? DATABASE_RETRY_MS : httpWorks ? FALLBACK_REFRESH_MS : undefined;
  showStatus();
  timer = setTimeout(retry, computeBackoffMs(failures, maxDelay));
}

async function retry() {
  if (failures >= FALLBACK_FAILURES && !noDatabase && !document.hidden) httpWorks = await refresher.fetchNow();
  if (httpWorks) document.dispatchEvent(new CustomEvent("warren:redrawn"));
  connect();
}

function showDisconnected() {
  if (httpWorks && failures > FALLBACK_FAILURES) {
    showNoWebsocket(FALLBACK_REFRESH_MS / 1000, { isBlocked: !wasOpened });
    return;
  }
  setStatus("reconnecting", navigator.onLine ? "Reconnecting…" : "Offline");
  if (!noDatabase && performance.now() - lostAt < BANNER_DELAY_MS) return;
  // The displayed data may be older than the disconnect.
  const shownAt = Math.max(...[...subscriptions.values()].map(({ view }) => view.atMs));
  showNoConnection(Date.now() - (performance.now() - lostAt), shownAt, { noDatabase });
}

function stopSignedOut() {
  stopped = true;
  disconnect();
  removeBanner("lost");
  const address = location.pathname + location.search;
  setStatus("stopped", "Signed out", { text: "Sign in", address });
  showBanner("signed-out", "Your session has ended. This page is no longer updating.", {
    text: "Sign in again",
    address,
  });
}

/** Update the status indicator. The page is live only if all of its subscriptions work and their data is displayed. */
function showStatus() {
  if (stopped || !subscriptions.size) return;
  const refused = findSubscription((health) => health.error);
  if (refused) showBanner("refused", refused.health.error);
  else removeBanner("refused");

  if (lostAt) showDisconnected();
  else if (refused) setStatus("stopped", "Not live");
  else if (document.hidden) setStatus("paused", "Paused");
  else if (!lastSeq || findSubscription((health) => health.isWaiting)) setStatus("reconnecting", "Connecting…");
  else if (document.querySelector("[data-late]")) setStatus("late", "Data is stale");
  else if (refresher.isBehind()) setStatus("late", "Page is outdated");
  else setStatus("live", isPageLive() ? "Live" : "Connected");
}

function forgetOutage() {
  failures = 0;
  lostAt = 0;
  noDatabase = httpWorks = false;
}

/** End an outage once every subscription has a response. One that works must not hide another that hangs. */
function handleResponse() {
  if (lostAt && !findSubscription((health) => health.isWaiting)) {
    forgetOutage();
    removeBanner("lost");
    removeBanner("no-websocket");
  }
  showStatus();
}

// Frames

function handleFrame(frame) {
  if (frame.op === "tap") {
    tap?.frame(frame);
    return;
  }
  if (frame.op === "refused") {
    handleRejection(frame);
    return;
  }
  if (frame.seq !== lastSeq + 1) {
    // A frame was lost, so the local state is unreliable. Reconnect to get the full state.
    disconnect();
    connect();
    return;
  }
  lastSeq = frame.seq;
  setClock(frame.now_ms);
  const subscription = findByWireName(frame.sub);
  if (subscription) {
    subscription.health.recordFrame(frame);
    subscription.view = applied(subscription.view, frame);
    const queued = pendingFrames.get(subscription.name) ?? [];
    queued.push(frame);
    pendingFrames.set(subscription.name, queued);
  }
  pendingAcks.push(frame.seq);
  scheduleFlush();
  handleResponse();
}

function handleRejection({ sub, sentence: detail }) {
  if (!sub) {
    console.warn(`Live updates: ${detail}`);
    if (tap) send({ op: "tap_stop" });
    loseTap(`Warren refused the tap. ${detail}`);
    return;
  }
  findByWireName(sub)?.health.recordRefusal(detail);
  handleResponse();
}

/** Apply pending frames on the next animation frame, or after a timeout if the browser isn't rendering. */
function scheduleFlush() {
  if (scheduled) return;
  scheduled = true;
  const flushOnce = () => {
    if (!scheduled) return;
    scheduled = false;
    flushFrames();
  };
  requestAnimationFrame(flushOnce);
  setTimeout(flushOnce, 400);
}

function flushFrames() {
  const frames = pendingFrames;
  const acks = pendingAcks;
  pendingFrames = new Map();
  pendingAcks = [];
  for (const [name, queued] of frames) {
    const subscription = subscriptions.get(name);
    if (!subscription) continue;
    showCells(new Map(queued.flatMap(({ cells = {} }) => Object.entries(cells))));
    for (const frame of queued) {
      showCharts(frame, subscription.view);
      subscription.handlers.frame?.(frame, subscription.view);
    }
    showOrder(subscription);
    if (subscription.element) refresher.wantShape(subscription.element, subscription.view.shape);
  }
  for (const seq of acks) send({ op: "ack", seq });
}

function showOrder(subscription) {
  if (!subscription.view.order || !subscription.element) return;
  for (const body of document.querySelectorAll("[data-rows]")) {
    if ((body.dataset.rows || "page") !== subscription.name) continue;
    // The order covers the rows of all tables on the page. Each table selects its own rows by key prefix.
    const keys = subscription.view.order.filter((key) => key.startsWith(body.dataset.rowsOf ?? ""));
    setRowOrder(body, keys, (version) => refresher.want(`rows ${subscription.name} ${body.dataset.rowsOf}`, version));
  }
}

/** Keep the page's subscription unchanged after a refresh, since the new `data-params` may reflect a zoomed range. */
function handlePageRefresh() {
  for (const subscription of subscriptions.values()) {
    const { element } = subscription;
    if (element && element.id !== "late") subscription.drawnParams = element.dataset.params;
    // While disconnected, the refreshed page is newer than the stored state.
    if (lostAt && subscription.health.isWaiting) subscription.view = emptyView();
  }
  syncSubscriptions();
  showLatestCells();
  for (const subscription of subscriptions.values()) showOrder(subscription);
  const { now } = document.getElementById("main").dataset;
  if (lostAt && now) setClock(Number(now));
  showStatus();
}

/** Update markup that was rendered before the latest frames. */
export function showLatestCells() {
  for (const { view } of subscriptions.values()) showCells(view.cells);
}

// Browser events

document.addEventListener("visibilitychange", () => {
  send({ op: document.hidden ? "hide" : "show" });
  if (!document.hidden) {
    lastCheckAt = Date.now();
    // The server responds to "show" with the state of each subscription that it still has.
    for (const { health } of subscriptions.values()) if (!health.error) health.expectResponse(SHORT_TIMEOUT_S);
    failures = 0;
    connect();
  }
  showStatus();
});
addEventListener("online", () => {
  failures = 0;
  checkConnection();
  connect();
});
// Warren may be running on localhost, so test the connection instead of assuming that it is dead.
addEventListener("offline", checkConnection);
addEventListener("pagehide", disconnect);
addEventListener("pageshow", (event) => {
  if (event.persisted) connect();
});
document.addEventListener("htmx:afterSettle", syncSubscriptions);
// htmx would open the sign-in page, even for a poll.
document.addEventListener("htmx:beforeOnLoad", (event) => {
  const { xhr, requestConfig } = event.detail;
  if (xhr.status !== 401 || (requestConfig.triggeringEvent?.isTrusted && !isPageInUse())) return;
  event.preventDefault();
  stopSignedOut();
});
setInterval(() => {
  // In most browsers performance.now() pauses while the computer sleeps, but Date.now() doesn't.
  const slept = Date.now() - lastCheckAt > SLEEP_THRESHOLD_MS;
  lastCheckAt = Date.now();
  if (slept) checkConnection();
  if (subscriptions.size) usedAt = Date.now();
  else if (Date.now() - usedAt > UNUSED_MS) disconnect();
  if (!document.hidden && socket?.readyState === WebSocket.OPEN) {
    for (const subscription of subscriptions.values()) {
      const { health } = subscription;
      health.countSecond();
      if (health.shouldResubscribe()) requestState(subscription, health.error ? undefined : SHORT_TIMEOUT_S);
    }
    if (findSubscription((health) => health.hasTimedOut())) handleDisconnect(0);
  }
  showStatus();
}, 1000);

function leavePage() {
  // The server ends a tap, and frees its messages, when the socket closes.
  if (tap) disconnect();
  for (const name of subscriptions.keys()) unsubscribe(name);
  pendingFrames.clear();
  pageNumber += 1;
  clearTimeout(timer);
  setStatus("paused", "Loading…");
  stopped = false;
  forgetOutage();
}

onPage((signal) => {
  refresher = createPageRefresher({ after: handlePageRefresh, signedOut: stopSignedOut });
  signal.addEventListener("abort", leavePage);
  syncSubscriptions();
  showStatus();
});
