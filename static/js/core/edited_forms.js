// Tracks the input that the user hasn't submitted, and restores it when the user returns to its page.

const FORMS = "#main form[method=post]";

const edited = new WeakSet();

const isEdited = (form) => edited.has(form) && form.offsetParent;
const isChoice = (field) => field.matches("[type=checkbox], [type=radio]");

/** Return whether loading the page again would discard something of the user's. */
export function isPageInUse() {
  const hasOpenOrSelected = document.querySelector("dialog[open], :popover-open:not(.tip), tbody input:checked");
  return Boolean(hasOpenOrSelected) || !getSelection().isCollapsed || hasEditedForm();
}

export function hasEditedForm(selector = "form[method=post]") {
  return [...document.querySelectorAll(selector)].some(isEdited);
}

/** Return the form's fields by a key that also finds them in a new copy of the page. */
function indexFields(form) {
  const fields = [...form.elements].filter((field) => field.matches("input:not([type=hidden]), select, textarea"));
  const formKey = form.getAttribute("id") ?? form.getAttribute("action");
  return Map.groupBy(fields, (field) => `${formKey} ${field.name} ${isChoice(field) ? field.value : ""}`);
}

function readField(field) {
  if (field.type === "file") return { files: field.files };
  return isChoice(field) ? { checked: field.checked } : { value: field.value };
}

/** Return the values of the edited forms. They can include passwords, so they must stay in memory. */
export function readDrafts() {
  const fields = [...document.querySelectorAll(FORMS)].filter(isEdited).flatMap((form) => [...indexFields(form)]);
  return new Map(fields.map(([key, alike]) => [key, alike.map(readField)]));
}

export function restoreDrafts(drafts) {
  for (const [key, alike] of [...document.querySelectorAll(FORMS)].flatMap((form) => [...indexFields(form)])) {
    for (const [index, field] of alike.entries()) {
      const draft = drafts.get(key)?.[index];
      if (!draft) continue;
      Object.assign(field, draft);
      edited.add(field.form);
    }
  }
}

document.addEventListener("input", ({ target }) => {
  if (target.form) edited.add(target.form);
});
document.addEventListener("submit", ({ target }) => edited.delete(target));
document.addEventListener("htmx:afterRequest", ({ target, detail }) => {
  const isRejected = !detail.successful || document.querySelector("#main :is([aria-invalid=true], [role=alert])");
  const form = target.closest("form[data-keeps-typed]");
  if (form && isRejected && detail.requestConfig.verb === "post" && !detail.xhr.getResponseHeader("HX-Redirect")) {
    edited.add(form);
  }
});
// A full page load ends the drafts, and browsers don't restore these forms, which can have passwords.
addEventListener("beforeunload", (event) => {
  if (hasEditedForm("#main form[data-keeps-typed]")) event.preventDefault();
});
