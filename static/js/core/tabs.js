// On a narrow screen, scroll each row of tabs so that the current tab is visible.

function revealCurrentTabs(root) {
  for (const tab of root.querySelectorAll(".tabs [aria-current]")) {
    const row = tab.closest(".tabs");
    const hidden = tab.getBoundingClientRect().right - row.getBoundingClientRect().right;
    if (hidden > 0) row.scrollLeft += hidden + tab.offsetWidth / 2;
  }
}

revealCurrentTabs(document);
document.addEventListener("htmx:load", (event) => revealCurrentTabs(event.target));
