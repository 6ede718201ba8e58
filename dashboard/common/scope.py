"""Tracks the scope, which is the broker and vhost selected in the top bar.

Pages in the menu take the scope from their URL. Other pages read it from a cookie set by `static/js/shell/scope.js`.
"""

from collections.abc import Collection
from dataclasses import dataclass
from itertools import islice
from urllib.parse import quote, unquote

from django.http import HttpRequest

from brokers.core.versions import Version, cache_until_changed
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import Broker, BrokerObject, ObjectRevision
from dashboard.accounts.rights import Rights
from dashboard.core.ids import parse_id

COOKIE = "warren_scope"
LISTED_VHOSTS = 30
# RabbitMQ's limit.
LONGEST_VHOST = 255


@dataclass(frozen=True, slots=True)
class Scope:
    """The broker and vhost selected in the top bar. None means all brokers, and "" means all vhosts."""

    broker_id: int | None = None
    vhost: str = ""

    def contains(self, other: Scope) -> bool:
        """Return whether this scope includes `other`. A broker or vhost that is unset in either scope matches."""
        same_broker = other.broker_id is None or self.broker_id in {None, other.broker_id}
        return same_broker and (not other.vhost or self.vhost in {"", other.vhost})

    @property
    def cookie_value(self) -> str:
        return f"{self.broker_id or ''}:{quote(self.vhost, safe='')}"


def parse_scope_from_url(request: HttpRequest) -> Scope:
    match = request.resolver_match
    broker_id = match.kwargs.get("broker_id") if match and match.route.startswith("brokers/") else None
    return Scope(broker_id, request.GET.get("vhost", "")[:LONGEST_VHOST])


def get_remembered_scope(request: HttpRequest) -> Scope | None:
    """Return the broker and vhost that were selected on the previous page, if any."""
    broker, found, vhost = request.COOKIES.get(COOKIE, "").partition(":")
    return Scope(parse_id(broker) or None, unquote(vhost)[:LONGEST_VHOST]) if found else None


def restrict_scope_to_user_access(scope: Scope, rights: Rights, broker_ids: Collection[int]) -> Scope:
    """Clear the broker or vhost if the user can't see it. If the user can see only one broker, select it."""
    if scope.broker_id is not None and scope.broker_id not in broker_ids:
        scope = Scope()
    selected = [scope.broker_id] if scope.broker_id else list(broker_ids)
    vhost = scope.vhost if any(rights.can_see_vhost(one, scope.vhost) for one in selected) else ""
    return Scope(selected[0] if len(selected) == 1 else None, vhost)


def search_visible_vhosts(rights: Rights, broker_ids: Collection[int], search: str = "") -> tuple[list[str], bool]:
    """Return the first few matching vhosts that the user can see, and whether more match."""
    tests = {broker_id: rights.build_vhost_predicate_for_role(broker_id) for broker_id in broker_ids}
    wanted = search.casefold()
    names = {name for broker_id, name in _list_vhosts() if broker_id in tests and tests[broker_id](name)}
    found = list(islice((name for name in sorted(names) if wanted in name.casefold()), LISTED_VHOSTS + 1))
    return found[:LISTED_VHOSTS], len(found) > LISTED_VHOSTS


def find_brokers_with_vhost(vhost: str) -> set[int]:
    return {broker_id for broker_id, name in _list_vhosts() if name == vhost}


@cache_until_changed(Version(ObjectRevision, "COUNT(*)", "SUM(broker_id)", "SUM(value)"))
def _list_vhosts() -> list[tuple[int, str]]:
    rows = BrokerObject.objects.filter(broker__in=Broker.objects.all(), kind=Kind.VHOST, gone_ms=None)
    return list(rows.values_list("broker_id", "name"))
