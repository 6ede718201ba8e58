"""A tile on an object's page whose value is read when the page loads."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Tile:
    """What templates/pages/object_tiles.html shows."""

    label: str
    value: str
    unit: str = ""
    detail: str = ""
