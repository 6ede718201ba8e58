// Downloads an export with a progress bar, and saves the file only if it is complete. Closing the dialog cancels it.

const NEWLINE = 10;
const INTERRUPTED = "The export was interrupted, and no file was saved. Try again.";
const format = (count) => count.toLocaleString("en-US");

/** Return an error message, or nothing once the file is saved. */
async function download(url, signal, onProgress) {
  const response = await fetch(url, { signal });
  if (!response.headers.has("Warren-Messages")) {
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    return page.querySelector("#main .dialog__b")?.textContent ?? "The export was refused. Reload the page.";
  }
  const total = Number(response.headers.get("Warren-Messages"));
  let count = 0;
  const counter = new TransformStream({
    transform(chunk, controller) {
      for (let at = chunk.indexOf(NEWLINE); at >= 0; at = chunk.indexOf(NEWLINE, at + 1)) count++;
      onProgress(count, total);
      controller.enqueue(chunk);
    },
  });
  const file = await new Response(response.body.pipeThrough(counter)).blob();
  if (count !== total) return INTERRUPTED;
  const href = URL.createObjectURL(file);
  Object.assign(document.createElement("a"), { href, download: "messages.jsonl" }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}

document.addEventListener("click", async (event) => {
  const link = event.target.closest("[data-export]");
  if (!link) return;
  event.preventDefault();
  if (link.ariaBusy) return;
  const [text, bar] = document.getElementById("export-progress").children;
  const dialog = link.closest("dialog");
  const canceler = new AbortController();
  dialog?.addEventListener("close", () => canceler.abort());
  link.ariaBusy = "true";
  const url = link.href ?? `${link.form.action}?${new URLSearchParams(new FormData(link.form))}`;
  const error = await download(url, canceler.signal, (value, max) => {
    Object.assign(bar, { max, value, hidden: false });
    text.textContent = `Exported ${format(value)} of ${format(max)}`;
  }).catch(() => INTERRUPTED);
  link.ariaBusy = null;
  bar.hidden = true;
  if (error) text.textContent = error;
  else dialog?.close();
});
