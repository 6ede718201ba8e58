"""Requests that only read: how much of the broker's response a user gets."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from http import HTTPStatus

from django.http import Http404, HttpResponse

from brokers.rabbitmq.secrets import hide_secrets
from dashboard.accounts.guards import RefusedError
from dashboard.accounts.rights import Rights, Role
from dashboard.gateway import vhost_filter
from dashboard.gateway.answers import as_json, from_broker
from dashboard.gateway.broker_reads import LINK_LISTS, BrokerReads
from dashboard.gateway.routes import Needs, Route


@dataclass(frozen=True, slots=True)
class Reader:
    """Reads a broker for a user."""

    reads: BrokerReads
    rights: Rights

    def read(self, route: Route, names: Mapping[str, str], segments: list[str], query: dict[str, str]) -> HttpResponse:
        """Answer a request. Raises Http404, RefusedError, and what `BrokerReads` raises."""
        if segments == ["whoami"]:
            return as_json({"name": self.rights.username, "tags": [self._tag()], "is_internal_user": True})
        if route.needs is Needs.ADMINISTER:
            if not self._administers:
                raise RefusedError("This requires the administrator role on the whole broker.")
            return from_broker(self.reads.get_as_management_user(segments, query))
        if route.needs is Needs.SEE and not self._sees_whole:
            self._check_vhost(segments, names)
        if segments[0] == "aliveness-test":
            return self._aliveness(names["vhost"])
        if segments[0] in LINK_LISTS and not self._administers:
            return self._links(segments, query)
        if self._sees_whole:
            return from_broker(self.reads.get(segments, query))
        if segments == ["overview"]:
            return as_json(vhost_filter.columns([self._overview()], query)[0])
        if route.needs is Needs.SEE_ITEMS:
            return as_json(vhost_filter.requested_part(self._items(segments, query), query))
        return as_json(vhost_filter.without_nodes(self.reads.get_json(segments, query)))

    @property
    def _administers(self) -> bool:
        return self.rights.may(Role.ADMINISTRATOR, self.reads.broker.pk)

    @property
    def _sees_whole(self) -> bool:
        return self.rights.sees_whole(self.reads.broker.pk)

    def _tag(self) -> str:
        """Return the tag of a RabbitMQ user with similar permissions."""
        if self._administers:
            return "administrator"
        return "monitoring" if self._sees_whole else "management"

    def _check_vhost(self, segments: list[str], names: Mapping[str, str]) -> None:
        """Raise Http404 unless the request is about a vhost that the user sees."""
        vhost = names.get("vhost")
        if segments[0] in {"connections", "channels"} and "name" in names:
            vhost = self.reads.get_json(segments[:2], {}).get("vhost")
        elif segments[:2] == ["stream", "connections"] and "name" in names:
            # RabbitMQ lists a connection's consumers and publishers whatever vhost the URL names.
            vhost = self.reads.get_json(segments[:4], {}).get("vhost")
        if not isinstance(vhost, str) or not self.rights.sees_vhost(self.reads.broker.pk, vhost):
            raise Http404

    def _aliveness(self, vhost: str) -> HttpResponse:
        """Check that a vhost is running. Like RabbitMQ 4.1 and later, this publishes nothing."""
        vhosts = self.reads.get_json(["vhosts"], {"columns": "name,cluster_state"})
        found = next((item for item in vhosts if item.get("name") == vhost), None)
        if found is None:
            raise Http404
        states = set(dict(found.get("cluster_state") or {}).values())
        if "running" in states and "stopped" not in states:
            return as_json({"status": "ok"})
        reason = f"Vhost {vhost} is not running on every node that is up."
        return as_json({"status": "failed", "reason": reason}, HTTPStatus.SERVICE_UNAVAILABLE)

    def _links(self, segments: list[str], query: dict[str, str]) -> HttpResponse:
        """Return the status of shovels or federation links to a user who may not read their parameters."""
        links = hide_secrets(self.reads.get_json(segments, query))
        return as_json(links if self._sees_whole else vhost_filter.without_remote_ends(links))

    def _overview(self) -> vhost_filter.Item:
        # Without statistics a list of queues costs the broker much less. It lists no channels that way.
        cheap = {"queues": {"disable_stats": "true"}, "exchanges": {"disable_stats": "true"}}
        counts = {
            kind: len(self._items([kind], {"columns": "name", **cheap.get(kind, {})})) for kind in vhost_filter.COUNTED
        }
        return vhost_filter.overview(self.reads.get_json(["overview"], {}), self._items(["vhosts"], {}), counts)

    def _items(self, segments: list[str], query: dict[str, str]) -> list[vhost_filter.Item]:
        """Return all pages of a list, without the vhosts that the user does not see."""
        kind = segments[-1]
        listed = self.reads.get_json(segments, vhost_filter.unpaged(query, vhost_filter.vhost_column(kind)))
        return vhost_filter.items(listed, kind, self.rights.vhost_test(self.reads.broker.pk))
