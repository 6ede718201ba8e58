// Patches part of the DOM to match newly rendered HTML. Only the differences are applied, which preserves focus, hover,
// selection, scroll position and charts. Both trees come from Warren's own templates.

// Elements that a script manages, or that stay open until the user closes them. Such an element needs a key (see
// getKey), or every refresh adds another copy.
const PRESERVED = "[data-chart], [data-keep], dialog[open], [popover]:popover-open";
// Set by scripts, never by a template.
const SCRIPT_ATTRIBUTES = new Set(["aria-describedby", "open"]);

/** Patch `old` to match `fresh`. Elements for which `shouldSkip` returns true are left unchanged. */
export function morph(old, fresh, shouldSkip = () => false) {
  if (old.isEqualNode(fresh) || isPreserved(old) || shouldSkip(old)) return;
  morphAttributes(old, fresh);
  morphChildren(old, fresh, shouldSkip);
}

/** Patch the children of `old` to match those of `fresh`, an element or fragment. Nodes are moved out of `fresh`. */
export function morphChildren(old, fresh, shouldSkip = () => false) {
  const byKey = new Map();
  for (const child of old.childNodes) {
    const key = getKey(child);
    if (key && !byKey.has(key)) byKey.set(key, child);
  }
  const newChildren = [...fresh.childNodes];
  const keys = new Set(newChildren.map(getKey).filter(Boolean));
  let cursor = old.firstChild;
  for (const newChild of newChildren) {
    while (cursor && isPreserved(cursor) && !keys.has(getKey(cursor))) cursor = cursor.nextSibling;
    // Whitespace that a moved or removed element left behind must not keep the next element from matching.
    while (newChild.nodeType === Node.ELEMENT_NODE && isWhitespace(cursor)) {
      const blank = cursor;
      cursor = cursor.nextSibling;
      blank.remove();
    }
    const key = getKey(newChild);
    const match = key ? byKey.get(key) : matchUnkeyed(cursor, newChild);
    if (key) byKey.delete(key);
    if (match && match.nodeName === newChild.nodeName) {
      if (match === cursor) cursor = cursor.nextSibling;
      else old.insertBefore(match, cursor);
      if (match.nodeType === Node.ELEMENT_NODE) morph(match, newChild, shouldSkip);
      else if (match.nodeValue !== newChild.nodeValue) match.nodeValue = newChild.nodeValue;
    } else {
      old.insertBefore(newChild, cursor);
    }
  }
  while (cursor) {
    const next = cursor.nextSibling;
    if (!isPreserved(cursor)) cursor.remove();
    cursor = next;
  }
}

function isWhitespace(node) {
  return node?.nodeType === Node.TEXT_NODE && !node.nodeValue.trim();
}

function isPreserved(node) {
  return node.nodeType === Node.ELEMENT_NODE && node.matches(PRESERVED);
}

/** Return the node at the cursor if it can be reused for `newChild`: it has the same node name and no key. */
function matchUnkeyed(cursor, newChild) {
  return cursor && cursor.nodeName === newChild.nodeName && !getKey(cursor) ? cursor : null;
}

function getKey(node) {
  if (node.nodeType !== Node.ELEMENT_NODE) return "";
  const { row, chart, live, key } = node.dataset ?? {};
  const id = row || chart || live || key || node.id || (node.matches(".card") && node.getAttribute("aria-label"));
  if (id) return `${node.nodeName} ${id}`;
  // If a chart's wrapper were matched by position, a new notice above it would replace the chart with an empty one.
  const inner = node.querySelector("[data-chart]");
  return inner ? `${node.nodeName} around ${inner.dataset.chart}` : "";
}

function morphAttributes(old, fresh) {
  for (const { name } of [...old.attributes]) {
    if (!fresh.hasAttribute(name) && !SCRIPT_ATTRIBUTES.has(name)) old.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
}
