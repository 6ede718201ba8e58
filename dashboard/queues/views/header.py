"""Builds the template context for the header that all tabs of the queue page share."""

from typing import Literal
from urllib.parse import urlencode

from django.http import HttpRequest
from django.utils import timezone

from brokers.core import clock
from brokers.registry.models import Broker
from brokers.teams.ownership import load_owners
from dashboard.accounts.operation_permissions import list_allowed_operations
from dashboard.accounts.rights import Permission, Role, get_request_rights
from dashboard.common.queues.visible_queue import VisibleQueue
from dashboard.queues.queries.page import QueuePage, build_queue_page

Tab = Literal["overview", "messages", "routing", "settings", "access", "activity"]
_OPERATIONS = ("binding.add", "binding.delete", "policy.set", "queue.purge", "queue.delete")
_REPLICA_OPERATIONS = ("replica.add", "replica.delete")


def build_header_context(
    request: HttpRequest, queue: VisibleQueue, tab: Tab, page: QueuePage | None = None
) -> dict[str, object]:
    """Return the template context `{"header": ...}`. Pass `page` to avoid building it again."""
    rights, zone = get_request_rights(request), timezone.get_current_timezone()
    page = page or build_queue_page(rights, queue, zone, clock.now_ms(), only_first_screen=True)
    owners = load_owners()
    place = Broker(pk=queue.facts.id, name=queue.facts.name), queue.vhost, queue.name
    header = {
        "queue": queue,
        "tab": tab,
        "query": urlencode({"vhost": queue.vhost, "name": queue.name}),
        "status": page.status,
        "params": {"broker": queue.facts.id, "vhost": queue.vhost, "name": queue.name},
        "ownership": owners.get_queue_ownership(*place),
        "team_with_access": owners.get_team_with_access(*place),
        "has_teams": bool(owners.teams),
        "can": get_allowed_actions(request, queue),
    }
    return {"header": header}


def get_allowed_actions(request: HttpRequest, queue: VisibleQueue) -> dict[str, bool]:
    """Return flags for the actions to offer on the queue page, based on the queue and the user's permissions."""
    rights, facts, detail = get_request_rights(request), queue.facts, queue.detail
    is_operator = rights.has_role(Role.OPERATOR, facts.id, queue.vhost)
    if queue.gone_ms is not None:
        return {"see_access": is_operator}
    has_replicas = detail.type == "quorum" and len(facts.nodes) > 1
    operations = list_allowed_operations(
        rights, facts.id, queue.vhost, queue.name, (*_OPERATIONS, *(_REPLICA_OPERATIONS if has_replicas else ()))
    )
    can = {
        operation.name.replace(".", "_"): True for operation in operations if operation.is_supported_by(facts.version)
    }
    is_stream = detail.type == "stream"
    can_publish = rights.has_permission(Permission.REPLAY, facts.id, queue.vhost, queue.name)
    return can | {
        "see_access": is_operator,
        "peek": rights.has_role(Role.OPERATOR, facts.id, queue.vhost, queue.name),
        "override_dead_letters": is_operator,
        "publish": can_publish,
        "move": can_publish and not is_stream,
        "retry": "policy_set" in can and not is_stream,
        "queue_purge": "queue_purge" in can and not is_stream,
        "close": rights.has_permission(Permission.CLOSE, facts.id, queue.vhost),
        "alert": is_operator,
        "edit_owner": is_operator,
    }
