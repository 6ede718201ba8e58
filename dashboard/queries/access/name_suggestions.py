"""Names for the fields of the question box, as somebody types."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from heapq import nsmallest
from typing import Final

from dashboard.queries.access.index import Index

SHOWN: Final = 50


def suggestions(index: Index, params: Mapping[str, str]) -> list[str]:
    """Return names for the field `field`: first those that begin with what was typed."""
    field = params.get("field", "")
    typed = params.get(field, "").casefold()
    matching = (name for name in _names(index, field, params.get("vhost", "")) if typed in name.casefold())
    return nsmallest(SHOWN, matching, key=lambda name: (not name.casefold().startswith(typed), name))


def _names(index: Index, field: str, vhost: str) -> Iterable[str]:
    access = index.access
    match field:
        case "user":
            return access.users
        case "vhost":
            return access.vhosts
        case "queue" if vhost:
            return access.queues.get(vhost, ())
        case "queue":
            return {name for names in access.queues.values() for name in names}
        case "exchange" | "source" | "destination" | "dlx" | "ae":
            if not vhost:
                return {name for names in index.exchanges.values() for name in names.all}
            return index.exchanges[vhost].all if vhost in index.exchanges else ()
    return ()
