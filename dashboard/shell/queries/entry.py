"""One row of the command palette."""

from dataclasses import dataclass

from brokers.registry.models import Broker
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.core.name_match import MatchQuality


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
    broker: Broker | VisibleBrokerState | None = None
    vhost: str = ""
    dialog: bool = False
    keywords: str = ""
    nearness: MatchQuality = MatchQuality.WORD
