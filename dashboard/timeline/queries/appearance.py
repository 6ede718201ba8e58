"""Provides the icon, label and link with which each kind of action appears on the timeline and in charts."""

from typing import Final

from django.urls import reverse

from brokers.core.text.queue_links import build_exchange_url, build_queue_url

# By action, or by the action's area.
_APPEARANCE: Final = {
    "queue.purge": ("Purge", "purge"),
    "letters.replay": ("Replay", "replay"),
    "letters.edit": ("Replay", "replay"),
    "letters.delete": ("Delete", "trash"),
    "letters": ("Messages", "inbox"),
    "messages": ("Messages", "inbox"),
    "queue": ("Queue", "queue"),
    "exchange": ("Exchange", "exchange"),
    "binding": ("Binding", "topology"),
    "policy": ("Policy", "filter"),
    "operator_policy": ("Policy", "filter"),
    "definitions": ("Import", "copy"),
    "connection": ("Connection closed", "conn"),
    "consumers.version": ("New client", "conn"),
    "consumers.timeout": ("Consumer timeout", "conn"),
    "consumers.back": ("Consumers returned", "conn"),
    "consumers": ("Consumers left", "conn"),
    "load": ("Load test", "pulse"),
    **dict.fromkeys(("access", "user", "permission", "topic_permission"), ("Access", "access")),
}


def get_label_and_icon(action: str) -> tuple[str, str]:
    """Return an action's chart marker label and icon name."""
    if action.endswith(".undo"):
        return "Undo", "rollback"
    return _APPEARANCE.get(action) or _APPEARANCE.get(action.partition(".")[0], ("Change", "gear"))


def get_changed_object_url(broker_id: int, vhost: str, action: str, name: str) -> str:
    """Return the URL of the object that an action changed, or "" if the object was deleted or has no page."""
    area, _, verb = action.partition(".")
    if verb == "delete":
        return ""
    if area in {"queue", "consumers", "replica", "retry"}:
        return build_queue_url(broker_id, vhost, name)
    if action == "letters.tap_copies":
        return reverse("pages:safety_copies", args=[broker_id], query={"vhost": vhost, "name": name})
    if area == "exchange":
        return build_exchange_url(broker_id, vhost, name)
    if area in {"policy", "operator_policy"}:
        params = {"vhost": vhost, "name": name} | ({"kind": "operator"} if area != "policy" else {})
        return reverse("pages:policy", args=[broker_id], query=params)
    return ""
