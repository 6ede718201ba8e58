"""One row of the command palette."""

from dataclasses import dataclass
from typing import Protocol

from dashboard.core.name_match import MatchQuality


class NamedBroker(Protocol):
    """The broker attributes that the `broker_label` template tag needs."""

    @property
    def name(self) -> str:
        """The broker's name."""

    @property
    def production(self) -> bool:
        """Whether the broker is marked as production."""


@dataclass(frozen=True, slots=True)
class PaletteEntry:
    """A row in the command palette.

    - `kind`: the object type, shown after the label.
    - `note`, `vhost`, `broker`: details shown on the right side of the row.
    - `dialog`: whether the URL opens in a dialog.
    - `keywords`: extra search terms that are not shown.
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
    nearness: MatchQuality = MatchQuality.WORD
