// Loads the style sheets and scripts of a fetched page, for a dialog or for navigation in place.

const SHEETS = "link[rel=stylesheet]";
const listSheets = (page) => [...page.head.querySelectorAll(`${SHEETS}:not([data-pending])`)];
const scripts = new Map();

// A script that DOMParser created never runs.
function copyElement(node) {
  const copy = document.createElement(node.localName);
  for (const { name, value } of node.attributes) copy.setAttribute(name, value);
  return copy;
}

function append(element) {
  document.head.append(element);
  return new Promise((resolve, reject) => Object.assign(element, { onload: resolve, onerror: reject }));
}

/** Return whether the page needs other versions of the modules that are running. File names include a hash. */
export function isOtherVersion(page) {
  const [ours, theirs] = [document, page].map((root) => root.querySelector('script[src*="/shell/main."]')?.src);
  return ours !== theirs;
}

async function runScript(node) {
  const script = Object.assign(copyElement(node), { async: false });
  try {
    await append(script);
  } catch (error) {
    // The next attempt adds it again.
    script.remove();
    throw error;
  }
}

/** Run the page's modules, unless this tab already has. */
export function loadScripts(page) {
  const present = new Set([...document.scripts].map(({ src }) => src));
  const needed = [...page.head.querySelectorAll("script[src]")];
  for (const node of needed) {
    if (!present.has(node.src)) scripts.set(node.src, runScript(node));
  }
  return Promise.all(needed.map(({ src }) => scripts.get(src)));
}

/** Add the page's style sheets to the current ones. */
export function addSheets(page) {
  const present = new Set(listSheets(document).map(({ href }) => href));
  const missing = listSheets(page).filter(({ href }) => !present.has(href));
  return Promise.all(missing.map(copyElement).map(append));
}

/** Load the page's style sheets without applying them. Returns a function that applies exactly these, in order. */
export async function prepareSheets(page) {
  const [current, wanted] = [listSheets(document), listSheets(page)];
  const firstChange = wanted.findIndex(({ href }, index) => href !== current[index]?.href);
  const kept = current.slice(0, firstChange < 0 ? wanted.length : firstChange);
  const added = wanted.slice(kept.length).map((node) => ({ link: copyElement(node), media: node.media }));
  for (const { link } of added) {
    link.media = "not all";
    link.dataset.pending = "";
  }
  await Promise.all(added.map(({ link }) => append(link)));
  return () => {
    for (const { link, media } of added) {
      link.media = media;
      delete link.dataset.pending;
      kept.push(link);
    }
    for (const link of document.head.querySelectorAll(SHEETS)) if (!kept.includes(link)) link.remove();
  };
}
