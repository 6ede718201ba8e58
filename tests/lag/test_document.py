"""docs/measures.md is what the registry says, whole."""

from __future__ import annotations

from pathlib import Path

from brokers.measures.document import page
from brokers.measures.registry import measures_of
from brokers.series.metrics import Kind

DOCUMENT = Path(__file__).parents[2] / "docs" / "measures.md"


def test_the_page_is_what_the_registry_says() -> None:
    assert DOCUMENT.read_text() == page(), "Write it anew: python -m brokers.measures.document > docs/measures.md"


def test_every_measure_of_every_kind_has_its_place() -> None:
    parts = DOCUMENT.read_text().split("\n## ")
    for kind in Kind:
        (part,) = [part for part in parts if part.startswith(f"{kind.capitalize()} metrics")]
        for measure in measures_of(kind):
            assert f"`{measure.name}`" in part
