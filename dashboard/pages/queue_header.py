"""The context of `pages/queue_header.html`: the title, state, actions and tabs that every tab of a queue shares."""

from __future__ import annotations

from typing import Literal
from urllib.parse import urlencode

from django.http import HttpRequest
from django.utils import timezone

from brokers import leases
from dashboard.accounts.operation_rights import offered
from dashboard.accounts.rights import Power, Role, rights_for
from dashboard.queries.queue_page.page import QueuePage, queue_page
from dashboard.queries.queue_page.visible_queue import VisibleQueue

Tab = Literal["overview", "messages", "routing", "settings", "access", "activity"]
_OPERATIONS = ("binding.add", "binding.delete", "policy.set", "queue.purge", "queue.delete")
_REPLICA_OPERATIONS = ("replica.add", "replica.delete")


def queue_header(
    request: HttpRequest, queue: VisibleQueue, tab: Tab, page: QueuePage | None = None
) -> dict[str, object]:
    """Return the context for the header, under the single key `header`. Pass `page` if it is already built."""
    page = page or queue_page(rights_for(request), queue, timezone.get_current_timezone(), leases.now_ms())
    header = {
        "queue": queue,
        "tab": tab,
        "query": urlencode({"vhost": queue.vhost, "name": queue.name}),
        "badges": page.status.badges,
        "can": allowed_actions(request, queue),
    }
    return {"header": header}


def allowed_actions(request: HttpRequest, queue: VisibleQueue) -> dict[str, bool]:
    """Return the actions that the user has permission for and that apply to this queue."""
    rights, facts, detail = rights_for(request), queue.facts, queue.detail
    is_operator = rights.may(Role.OPERATOR, facts.id, queue.vhost)
    if queue.gone_ms is not None:
        return {"see_access": is_operator}
    has_replicas = detail.type == "quorum" and len(facts.nodes) > 1
    operations = offered(rights, facts.id, queue.vhost, (*_OPERATIONS, *(_REPLICA_OPERATIONS if has_replicas else ())))
    can = {operation.name.replace(".", "_"): True for operation in operations if operation.is_in(facts.version)}
    is_stream, can_publish = detail.type == "stream", rights.can(Power.REPLAY, facts.id, queue.vhost)
    return can | {
        "see_access": is_operator,
        "peek": is_operator,
        "mark_newest_only": is_operator,
        "publish": can_publish,
        "move": can_publish and not is_stream,
        "retry": "policy_set" in can and not is_stream,
        "queue_purge": "queue_purge" in can and not is_stream,
        "close": rights.can(Power.CLOSE, facts.id, queue.vhost),
        "alert": rights.administers_all,
    }
