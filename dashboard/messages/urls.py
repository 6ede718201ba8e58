"""The URL patterns of this package's pages."""

from dashboard.messages.views import (
    archive,
    auto_scans,
    content_settings,
    dead_letter_override,
    edit_message,
    failure_group,
    group_overview,
    message_export,
    message_search,
    publish,
    publish_file,
    replay_doubts,
    replays,
    reveal,
    scans,
    selection_actions,
)

urlpatterns = [
    *failure_group.urlpatterns,
    *group_overview.urlpatterns,
    *message_export.urlpatterns,
    *message_search.urlpatterns,
    *dead_letter_override.urlpatterns,
    *scans.urlpatterns,
    *archive.urlpatterns,
    *publish.urlpatterns,
    *publish_file.urlpatterns,
    *edit_message.urlpatterns,
    *selection_actions.urlpatterns,
    *replay_doubts.urlpatterns,
    *replays.urlpatterns,
    *auto_scans.urlpatterns,
    *content_settings.urlpatterns,
    *reveal.urlpatterns,
]
