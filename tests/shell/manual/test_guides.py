"""The guides stay short, and the manual names only files that exist."""

import re

import pytest

from dashboard.core.config.data_folder import BASE_DIR
from dashboard.install.reference.pages import PAGES

GUIDES = BASE_DIR / "docs/guides"


@pytest.mark.parametrize("job", ["queues", "dead-letters", "alerts", "access"])
def test_main_guide_is_short_and_has_a_picture(job):
    text = (GUIDES / f"{job}.md").read_text()
    assert len(text.split()) <= 1500
    assert "](../images/" in text


def test_handwritten_manual_fits_the_word_budget():
    pages = set(BASE_DIR.glob("docs/**/*.md")) - {BASE_DIR / generated for generated in PAGES}
    assert sum(len(page.read_text().split()) for page in pages) <= 52_000


def test_source_paths_in_the_manual_exist():
    pages = [*BASE_DIR.glob("docs/**/*.md"), BASE_DIR / "CONTRIBUTING.md", BASE_DIR / "benchmarks/README.md"]
    source_path = re.compile(r"`((?:benchmarks|brokers|dashboard|static|tests)/[a-z0-9_/]+(?:/|\.py|\.js|\.css))`")
    missing = [
        (page.name, path)
        for page in pages
        for path in source_path.findall(page.read_text())
        if not (BASE_DIR / path).exists()
    ]
    assert missing == []
