// Shows how many messages have been read so far, during an htmx request from an element that contains `data-reading`.

const POLL_INTERVAL_MS = 1000;

document.addEventListener("htmx:beforeSend", ({ detail }) => {
  const progress = detail.elt.querySelector("[data-reading]");
  if (!progress) return;
  const timer = setInterval(async () => {
    try {
      const response = await fetch(progress.dataset.reading, { cache: "no-store" });
      if (response.status === 200) progress.textContent = await response.text();
    } catch {
      // Ignore network errors. The main request fails too, and reports the error.
    }
  }, POLL_INTERVAL_MS);
  detail.xhr.addEventListener("loadend", () => clearInterval(timer));
});
