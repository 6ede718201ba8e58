"""The registry of lists. Each entry gets a page, an API endpoint, CSV export and live updates."""

from collections.abc import Mapping
from typing import Any

from dashboard.common.lists.listing import Listing
from dashboard.connections.lists.channels import CHANNELS
from dashboard.connections.lists.listing import CONNECTIONS
from dashboard.messages.lists.listing import DEAD_LETTERS
from dashboard.queues.lists.listing import QUEUES
from dashboard.topology.lists.exchanges import EXCHANGES
from dashboard.topology.lists.shovels import SHOVELS

LISTS: Mapping[str, Listing[Any, Any, Any]] = {
    listing.name: listing for listing in (QUEUES, DEAD_LETTERS, CONNECTIONS, CHANNELS, EXCHANGES, SHOVELS)
}
