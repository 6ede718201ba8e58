// Reports clicks, typing and scrolling, so that a session doesn't time out while its user works on one page.

import { basePath } from "../core/base_path.js";

const REPORT_INTERVAL_MS = 60_000;
let reportedAt = Date.now();

function report() {
  if (Date.now() - reportedAt < REPORT_INTERVAL_MS) return;
  reportedAt = Date.now();
  const options = { headers: { "Warren-Activity": "1" }, redirect: "manual" };
  fetch(`${basePath}/account/activity`, options).catch((error) => console.warn(error));
}

for (const type of ["pointerdown", "keydown", "wheel"]) addEventListener(type, report, { passive: true });
