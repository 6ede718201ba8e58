"""Autocomplete suggestions for the permission check form."""

from collections.abc import Iterable, Mapping
from heapq import nsmallest
from typing import Final

from brokers.access.analysis.index import PermissionIndex

SHOWN: Final = 50


def suggest_names(index: PermissionIndex, params: Mapping[str, str]) -> list[str]:
    """Return suggestions for the field being typed in. Names that start with the typed text come first."""
    field = params.get("field", "")
    typed = params.get(field, "").casefold()
    matching = (
        name for name in _list_candidate_names(index, field, params.get("vhost", "")) if typed in name.casefold()
    )
    return nsmallest(SHOWN, matching, key=lambda name: (not name.casefold().startswith(typed), name))


def _list_candidate_names(index: PermissionIndex, field: str, vhost: str) -> Iterable[str]:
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
