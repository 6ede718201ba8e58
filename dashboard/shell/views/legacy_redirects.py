"""Redirects from the page URLs of earlier releases, for bookmarks and for links in old notifications."""

from __future__ import annotations

from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.generic import RedirectView

# The old route, and the name of the page that replaces it. Both take the same arguments.
MOVED = {
    "alerts/channels": "alert_channels",
    "alerts/channels/new": "alert_channel_new",
    "alerts/channels/<id:channel_id>": "alert_channel",
    "alerts/pending": "problems",
    "inbox": "archive",
    "inbox/letters/<id:archive_id>": "archived_message",
    "brokers/<id:broker_id>/inbox": "broker_archive",
    "settings/users": "users",
    "settings/users/add": "user_add",
    "settings/users/<id:pk>": "user",
    "settings/users/<id:pk>/remove": "user_remove",
}

urlpatterns: list[URLPattern] = [
    path(route, RedirectView.as_view(pattern_name=f"pages:{name}", query_string=True)) for route, name in MOVED.items()
]
