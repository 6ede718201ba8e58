"""One row of the command palette."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Protocol

from dashboard.queries.find.name_match import Nearness


class NamedBroker(Protocol):
    """What `broker_label` needs."""

    @property
    def name(self) -> str:
        """The broker's name."""

    @property
    def production(self) -> bool:
        """Whether the broker is marked as production."""


@dataclass(frozen=True, slots=True)
class Entry:
    """A link with an icon. `kind` follows the label; `note`, `vhost` and `broker` are on the right.

    `dialog` opens the URL over the current page. `keywords` also match a search, but are not shown.
    """

    label: str
    url: str
    icon: str
    kind: str = ""
    note: str = ""
    broker: NamedBroker | None = None
    vhost: str = ""
    dialog: bool = False
    keywords: str = ""
    nearness: Nearness = Nearness.WORD
