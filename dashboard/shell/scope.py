"""The scope: the broker and vhost that are selected in the top bar.

The URL of a menu page carries the scope, as `/brokers/ID/...` and `?vhost=`. Other pages, such as one queue or the
settings, keep the scope of the page before them, which `static/js/scope.js` stores in a cookie.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from itertools import islice
from urllib.parse import quote, unquote

from django.http import HttpRequest

from brokers.registry.models import BrokerObject
from brokers.series.metrics import Kind
from dashboard.accounts.rights import Rights
from dashboard.charts.address import read_address
from dashboard.ids import id_of

COOKIE = "warren_scope"
LISTED_VHOSTS = 30
# RabbitMQ's limit.
_LONGEST_VHOST = 255


@dataclass(frozen=True, slots=True)
class Scope:
    """A broker (None: all brokers) and a vhost (empty: all vhosts)."""

    broker_id: int | None = None
    vhost: str = ""

    def contains(self, other: Scope) -> bool:
        """Return whether a page about `other` fits this scope. A page that names no vhost fits every vhost."""
        same_broker = other.broker_id is None or self.broker_id in {None, other.broker_id}
        return same_broker and (not other.vhost or self.vhost in {"", other.vhost})

    @property
    def cookie(self) -> str:
        """The value of the cookie that remembers this scope."""
        return f"{self.broker_id or ''}:{quote(self.vhost, safe='')}"


def scope_in_url(request: HttpRequest) -> Scope:
    """Return the broker and vhost that the URL names."""
    match = request.resolver_match
    broker_id = match.kwargs.get("broker_id") if match and match.route.startswith("brokers/") else None
    if match and match.url_name == "charts":
        return _charted_scope(request)
    return Scope(broker_id, request.GET.get("vhost", "")[:_LONGEST_VHOST])


def _charted_scope(request: HttpRequest) -> Scope:
    """Return the narrowest scope that contains every series of a chart."""
    address = read_address(dict(request.GET.lists()))
    places = [(source.broker_id, source.vhost) for source in address.sources]
    places += [(top.broker_id, top.vhost or "") for top in address.tops]
    broker_ids, vhosts = {broker_id for broker_id, _ in places}, {vhost for _, vhost in places}
    return Scope(broker_ids.pop() if len(broker_ids) == 1 else None, vhosts.pop() if len(vhosts) == 1 else "")


def remembered_scope(request: HttpRequest) -> Scope | None:
    """Return the scope of the previous page, if there was one."""
    broker, found, vhost = request.COOKIES.get(COOKIE, "").partition(":")
    return Scope(id_of(broker) or None, unquote(vhost)[:_LONGEST_VHOST]) if found else None


def limit_to_visible(scope: Scope, rights: Rights, broker_ids: Collection[int]) -> Scope:
    """Drop a broker or vhost that the user can't see. If there is only one broker, select it."""
    if scope.broker_id is not None and scope.broker_id not in broker_ids:
        scope = Scope()
    selected = [scope.broker_id] if scope.broker_id else list(broker_ids)
    vhost = scope.vhost if any(rights.sees_vhost(one, scope.vhost) for one in selected) else ""
    return Scope(selected[0] if len(selected) == 1 else None, vhost)


def visible_vhosts(rights: Rights, broker_ids: Collection[int], search: str = "") -> tuple[list[str], bool]:
    """Return the first vhost names that contain `search`, and whether there are more."""
    tests = {broker_id: rights.vhost_test(broker_id) for broker_id in broker_ids}
    rows = BrokerObject.objects.filter(broker_id__in=broker_ids, kind=Kind.VHOST, gone_ms=None)
    wanted = search.casefold()
    names = {name for broker_id, name in rows.values_list("broker_id", "name") if tests[broker_id](name)}
    found = list(islice((name for name in sorted(names) if wanted in name.casefold()), LISTED_VHOSTS + 1))
    return found[:LISTED_VHOSTS], len(found) > LISTED_VHOSTS


def brokers_with_vhost(vhost: str) -> set[int]:
    """Return the IDs of the brokers that have a vhost of this name."""
    rows = BrokerObject.objects.filter(kind=Kind.VHOST, name=vhost, gone_ms=None)
    return set(rows.values_list("broker_id", flat=True))
