"""Finds a super stream that a user may see."""

from brokers.core import clock
from brokers.status.super_streams import SuperStream, load_super_stream
from dashboard.accounts.guards import get_broker_or_404, require_vhost_access
from dashboard.accounts.rights import Rights
from dashboard.common.metrics.facts import list_broker_states


def find_super_stream(rights: Rights, broker_id: int, vhost: str, name: str) -> SuperStream | None:
    """Return None if the exchange is not a super stream. Raises Http404 without access to the vhost."""
    require_vhost_access(rights, get_broker_or_404(rights, broker_id), vhost)
    for facts in list_broker_states(rights, clock.now_ms(), [broker_id]):
        if facts.snapshot is not None:
            return load_super_stream(facts.snapshot, vhost, name, is_fresh=facts.has_fresh_data)
    return None
