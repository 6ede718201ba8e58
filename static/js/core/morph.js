// Patches part of the DOM to match newly rendered HTML. Only the differences are applied, which preserves input, focus,
// hover, selections, scroll positions and charts. Both trees come from Warren's own templates.

// Elements that a script manages, or that stay open until the user closes them. Such an element needs a key (see
// getKey), or every refresh adds another copy.
const PRESERVED = "[data-chart], [data-keep], dialog[open], [popover]:popover-open";
// Elements whose state would be lost if they, or any of their ancestors, were created again.
const STATEFUL = `${PRESERVED}, :focus, details[open], [aria-pressed=true], .tw, select, textarea, input:checked,
  input:not([type=hidden], [type=checkbox], [type=radio])`;
// Never removed, because a script or the user may have set them.
const SCRIPT_ATTRIBUTES = new Set(["aria-describedby", "open"]);
// Once the user has toggled one of these, it is patched only if the server renders a new value.
const TOGGLES = ["open", "hidden", "aria-pressed", "aria-expanded", "aria-current"];

// For each toggled element, the values that the server rendered.
const renderedValues = new WeakMap();
const toggleObserver = new MutationObserver(recordToggles);
toggleObserver.observe(document, { subtree: true, attributeFilter: TOGGLES, attributeOldValue: true });

function recordToggles(records) {
  for (const { target, attributeName, oldValue } of records) {
    renderedValues.set(target, { [attributeName]: oldValue, ...renderedValues.get(target) });
  }
}

/**
 * Patch `old` to match `fresh`, whose nodes are moved out. Elements for which `shouldSkip` returns true are left
 * unchanged.
 */
export function morph(old, fresh, shouldSkip = () => false) {
  if (!old.isEqualNode(fresh)) runPatch(patchElement, old, fresh, shouldSkip);
}

/** Patch the children of `old` to match those of `fresh`, an element or fragment. */
export function morphChildren(old, fresh) {
  runPatch(patchChildren, old, fresh, () => false);
}

function runPatch(patch, old, fresh, shouldSkip) {
  recordToggles(toggleObserver.takeRecords());
  patch(old, fresh, { shouldSkip, pairs: pairStatefulElements(old, fresh) });
  toggleObserver.takeRecords();
}

/**
 * Map elements of `fresh` to the stateful elements of `old` and their ancestors. If those were matched by position, a
 * new notice above a form would replace the form with an empty one.
 */
function pairStatefulElements(old, fresh) {
  const pairs = new Map();
  const stateful = [...old.querySelectorAll(STATEFUL)];
  const selected = getSelection().anchorNode?.parentElement;
  if (old.contains(selected)) stateful.push(selected);
  for (const element of stateful) {
    const twin = findTwin(element, old, fresh);
    if (!twin) continue;
    const oldPath = listPath(old, element);
    for (const [depth, ancestor] of listPath(fresh, twin).entries()) {
      if (!pairs.has(ancestor)) pairs.set(ancestor, oldPath[depth]);
    }
  }
  return pairs;
}

/** Return the element of `fresh` that stands for `element`, unless that is ambiguous. */
function findTwin(element, old, fresh) {
  if (element.id) return fresh.querySelector(`#${CSS.escape(element.id)}`);
  const identity = identify(element);
  const listAlike = (root) => [...root.querySelectorAll(element.localName)].filter((one) => identify(one) === identity);
  const [before, after] = [listAlike(old), listAlike(fresh)];
  return before.length === after.length ? after[before.indexOf(element)] : null;
}

function identify(element) {
  const label = getKey(element) || element.getAttribute("href") || element.ariaLabel;
  // A label may contain a live number.
  const readText = () => (element.querySelector(":scope > summary") ?? element).textContent.replace(/[\d,.\s]/g, "");
  return `${element.closest("form")?.getAttribute("action")} ${label || readText()}`;
}

/** Return the elements that lead from `root` down to `element`, without `root`. */
function listPath(root, element) {
  return element === root ? [] : [...listPath(root, element.parentNode), element];
}

function patchElement(old, fresh, options) {
  if (old.isEqualNode(fresh) || isPreserved(old) || options.shouldSkip(old)) return;
  const chosen = old.selectedOptions?.[0];
  patchAttributes(old, fresh);
  patchChildren(old, fresh, options);
  // A new first option arrives selected, although the server didn't select it.
  if (chosen?.isConnected && !old.querySelector("[selected]:checked")) chosen.selected = true;
}

function patchChildren(old, fresh, options) {
  const matches = matchChildren(old, fresh, options.pairs);
  const reserved = new Set(matches.values());
  let cursor = old.firstChild;
  // Removing what is in the way avoids moving an element, which would take its focus and close its menu.
  const discardWhile = (isInTheWay) => {
    while (cursor && !reserved.has(cursor) && isInTheWay(cursor)) {
      const passed = cursor;
      cursor = cursor.nextSibling;
      if (!isPreserved(passed)) passed.remove();
    }
  };
  for (const child of [...fresh.childNodes]) {
    const isElement = child.nodeType === Node.ELEMENT_NODE;
    discardWhile((node) => matches.has(child) || getKey(node) || isPreserved(node) || (isElement && isBlank(node)));
    const canReuseCursor = cursor?.nodeName === child.nodeName && !reserved.has(cursor) && !getKey(child);
    const match = canReuseCursor ? cursor : matches.get(child);
    if (!match) {
      old.insertBefore(child, cursor);
      continue;
    }
    if (match === cursor) cursor = cursor.nextSibling;
    else if (old.moveBefore) old.moveBefore(match, cursor);
    else old.insertBefore(match, cursor);
    if (isElement) patchElement(match, child, options);
    else if (match.nodeValue !== child.nodeValue) match.nodeValue = child.nodeValue;
  }
  discardWhile(() => true);
}

/** Map the children of `fresh` to those of `old` that have the same key, or contain the same stateful element. */
function matchChildren(old, fresh, pairs) {
  const byKey = Map.groupBy(old.children, getKey);
  const unkeyed = new Set(byKey.get(""));
  const matches = new Map();
  for (const child of fresh.children) {
    const key = getKey(child);
    const paired = pairs.get(child);
    if (key && byKey.get(key)?.length) matches.set(child, byKey.get(key).shift());
    else if (!key && paired?.nodeName === child.nodeName && unkeyed.delete(paired)) matches.set(child, paired);
  }
  return matches;
}

function isBlank(node) {
  return node.nodeType === Node.TEXT_NODE && !node.nodeValue.trim();
}

function isPreserved(node) {
  return node.nodeType === Node.ELEMENT_NODE && node.matches(PRESERVED);
}

function getKey(node) {
  if (node.nodeType !== Node.ELEMENT_NODE) return "";
  // The user's input must never end up in another field, or a selection on another choice.
  if (node.matches("option, [type=checkbox], [type=radio]")) return `${node.nodeName} ${node.name} ${node.value}`;
  const { row, chart, live, key } = node.dataset ?? {};
  const fieldName = node.matches("input, select, textarea") && node.name;
  const cardLabel = node.matches(".card") && node.ariaLabel;
  const id = row || chart || live || key || node.getAttribute("id") || fieldName || cardLabel;
  return id ? `${node.nodeName} ${id}` : "";
}

function patchAttributes(old, fresh) {
  // An element with other classes is being reused for something else.
  if (old.getAttribute("class") !== fresh.getAttribute("class")) renderedValues.delete(old);
  const rendered = renderedValues.get(old) ?? {};
  for (const name of new Set([...old.getAttributeNames(), ...fresh.getAttributeNames()])) {
    const value = fresh.getAttribute(name);
    if (rendered[name] === value) continue;
    delete rendered[name];
    if (value === old.getAttribute(name)) continue;
    if (value !== null) old.setAttribute(name, value);
    else if (!SCRIPT_ATTRIBUTES.has(name)) old.removeAttribute(name);
  }
}
