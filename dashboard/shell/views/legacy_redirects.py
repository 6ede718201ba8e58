"""Redirects from the page URLs of earlier releases, for bookmarks and for links in old notifications."""

from __future__ import annotations

from typing import Any

from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.generic import RedirectView

# The old route, and the name of the page that replaces it, with an optional anchor. Both take the same arguments.
MOVED = {
    "alerts/channels": "alert_channels",
    "alerts/channels/new": "alert_channel_new",
    "alerts/channels/<id:channel_id>": "alert_channel",
    "alerts/history": "alert_history",
    "alerts/pending": "problems",
    "alerts/silences": "alert_silences",
    "expected": "alert_silences",
    "inbox": "archive",
    "inbox/letters/<id:archive_id>": "archived_message",
    "brokers/<id:broker_id>/alerts/history": "broker_alert_history",
    "brokers/<id:broker_id>/alerts/silences": "broker_alert_silences",
    "brokers/<id:broker_id>/expected": "broker_alert_silences",
    "brokers/<id:broker_id>/inbox": "broker_archive",
    "brokers/<id:broker_id>/archive/safety-copies": "safety_copies",
    "brokers/<id:broker_id>/archive/safety-copies/move": "safety_copies_move",
    "brokers/<id:broker_id>/archive/safety-copies/delete": "safety_copies_delete",
    "brokers/<id:broker_id>/access/trials": "access_reviews#trials",
    "settings/automatic-scans": "message_settings#scans",
    "settings/collector": "brokers#status",
    "settings/decoding": "message_settings#decoding",
    "settings/masking": "message_settings#masking",
    "settings/message-storage": "message_settings#storage",
    "settings/sso": "users#sso",
    "settings/status": "brokers#status",
    "settings/users": "users",
    "settings/users/add": "user_add",
    "settings/users/<id:pk>": "user",
    "settings/users/<id:pk>/remove": "user_remove",
}


class _MovedPage(RedirectView):
    query_string = True
    anchor = ""

    def get_redirect_url(self, *args: Any, **kwargs: Any) -> str | None:
        url = super().get_redirect_url(*args, **kwargs)
        return f"{url}#{self.anchor}" if self.anchor else url


def _build_redirect(route: str, target: str, **arguments: str) -> URLPattern:
    name, _, anchor = target.partition("#")
    return path(route, _MovedPage.as_view(pattern_name=f"pages:{name}", anchor=anchor), arguments)


urlpatterns: list[URLPattern] = [
    *(_build_redirect(route, target) for route, target in MOVED.items()),
    _build_redirect("choose-broker/access_trials", "choose_broker#trials", menu_page="access_reviews"),
]
