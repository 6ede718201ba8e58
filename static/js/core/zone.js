// Stores the chosen time zone, the browser's or UTC, in the `tz` cookie, so that the server renders times in it. A page
// that was rendered in another zone is reloaded once, unless reloading would resubmit a form or lose input.

import { setCookie } from "./cookies.js";
import { hasEditedForm, isPageInUse } from "./edited_forms.js";
import { onPage } from "./page.js";
import { readTabValue, saveTabValue } from "./tab_storage.js";
import { showToast } from "./toasts.js";

const YEAR_S = 365 * 24 * 3600;
const ATTEMPT_KEY = "zone-tried";

const localZone = Intl.DateTimeFormat().resolvedOptions().timeZone;
const renderedZone = document.body.dataset.zone;
const otherTabs = new BroadcastChannel("warren-zone");

const getChoice = () => (document.cookie.split("; ").includes("warren_zone=utc") ? "utc" : "local");
const canReload = () => "reloadable" in document.body.dataset && !hasEditedForm();

/** Return false if the page has to stay in another zone. */
function applyZone() {
  const choice = getChoice();
  for (const button of document.querySelectorAll("[data-zone-choice]")) {
    button.ariaPressed = String(button.dataset.zoneChoice === choice);
    if (button.dataset.zoneChoice === "local") button.title = localZone;
  }
  // Renewed on every page, because Safari expires a script's cookies after a week.
  if (choice === "utc") setCookie("warren_zone", choice, YEAR_S);
  const zone = (choice === "local" && localZone) || "UTC";
  setCookie("tz", zone, YEAR_S);
  if (zone === renderedZone) saveTabValue(ATTEMPT_KEY, "");
  else if (!renderedZone || !canReload()) return false;
  // Try each zone once. An unknown zone or blocked cookies would reload forever.
  else if (readTabValue(ATTEMPT_KEY) !== zone && saveTabValue(ATTEMPT_KEY, zone)) location.reload();
  return true;
}

document.addEventListener("click", ({ target }) => {
  const choice = target.closest?.("[data-zone-choice]")?.dataset.zoneChoice;
  if (!choice) return;
  setCookie("warren_zone", choice, YEAR_S);
  if (!applyZone()) showToast("The time zone will change on the next page.");
  otherTabs.postMessage(choice);
});
otherTabs.addEventListener("message", ({ data: choice }) => {
  // The message can arrive before the other tab's cookie does.
  setCookie("warren_zone", choice, YEAR_S);
  // Updates to a live page would mix the two zones.
  if (document.querySelector("[data-topic]:not(#late, #queue-badges)") && !isPageInUse()) applyZone();
});
onPage(applyZone);
