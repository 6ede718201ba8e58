"""Defines the tiles that show a value on a detail page, without live updates."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Tile:
    """A label and value, rendered by templates/core/components/object_tiles.html."""

    label: str
    value: str
    unit: str = ""
    detail: str = ""
