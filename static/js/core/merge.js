// The one way in which a shown page takes new markup from the server. htmx uses it for the swap styles `outerMorph` and
// `innerMorph`, which every poll must have.

import { morph, morphChildren } from "./morph.js";

function patchAndActivate(target, patch) {
  const requesters = target.querySelectorAll("[hx-get], [hx-post]");
  patch();
  // htmx would keep polling for an element that has lost its attributes.
  for (const element of [target, ...requesters]) if (element.isConnected) window.htmx?.process(element);
  // The same event as after an htmx swap. Modules use it to set up new elements.
  target.dispatchEvent(new CustomEvent("htmx:load", { bubbles: true }));
}

/** Patch `target` to match `fresh`, and set up its new elements. */
export function merge(target, fresh, shouldSkip) {
  patchAndActivate(target, () => morph(target, fresh, shouldSkip));
}

window.htmx?.defineExtension("morph", {
  isInlineSwap: (style) => style === "outerMorph",
  handleSwap(style, target, fragment) {
    if (style === "innerMorph") patchAndActivate(target, () => morphChildren(target, fragment));
    else if (style !== "outerMorph") return false;
    else if (fragment.firstElementChild) merge(target, fragment.firstElementChild);
    else target.remove();
    return true;
  },
});
