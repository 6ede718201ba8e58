"""Collects the URL patterns of all page modules."""

from __future__ import annotations

from dashboard.access.views import edits as access_edits
from dashboard.access.views import everywhere as access_everywhere
from dashboard.access.views import findings as access_findings
from dashboard.access.views import lists as access_lists
from dashboard.access.views import matches as access_matches
from dashboard.access.views import objects as access_objects
from dashboard.access.views import permissions as access
from dashboard.access.views import review_reports as access_review_reports
from dashboard.access.views import reviews as access_reviews
from dashboard.access.views import suggestion as access_suggestion
from dashboard.access.views import trials as access_trials
from dashboard.access.views import usage as access_usage
from dashboard.accounts.audit_log import views as audit
from dashboard.accounts.views import member_credentials, security, sso
from dashboard.accounts.views import members as users
from dashboard.alerts.views import channels as alert_channels
from dashboard.alerts.views import rule_import as alert_rule_import
from dashboard.alerts.views import rule_list as alert_rule_list
from dashboard.alerts.views import rules as alert_rules
from dashboard.charts import views as charts
from dashboard.charts.dashboards import urls as dashboards
from dashboard.cluster.views import (
    broker_settings,
    collector,
    definitions,
    flow_probe,
    load_tests,
    readiness,
    retention,
)
from dashboard.cluster.views import nodes as cluster
from dashboard.connections.views import connection, publishers
from dashboard.install import views as health_checks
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
from dashboard.operations.views import jobs as operation_jobs
from dashboard.operations.views import operations, policies
from dashboard.overview import views as overview
from dashboard.problems.views import actions as problem_actions
from dashboard.problems.views import group_resolution, problems
from dashboard.problems.views import silences_and_history as alerts
from dashboard.queues.views import access as queue_access
from dashboard.queues.views import messages as queue_messages
from dashboard.queues.views import new_queue, queue
from dashboard.shell.views import components, legacy_redirects, lists, manual, pins, scope, search
from dashboard.teams.views import queue_owners, teams
from dashboard.timeline.views import notes as chart_notes
from dashboard.timeline.views import timeline
from dashboard.topology.views import exchange, retry
from dashboard.topology.views import graph as topology
from dashboard.web.time_range import views as time_range

app_name = "pages"
urlpatterns = [
    *overview.urlpatterns,
    *timeline.urlpatterns,
    *problems.urlpatterns,
    *problem_actions.urlpatterns,
    *cluster.urlpatterns,
    *readiness.urlpatterns,
    *queue.urlpatterns,
    *access.urlpatterns,
    *access_edits.urlpatterns,
    *access_everywhere.urlpatterns,
    *access_findings.urlpatterns,
    *access_lists.urlpatterns,
    *access_matches.urlpatterns,
    *access_objects.urlpatterns,
    *queue_access.urlpatterns,
    *access_usage.urlpatterns,
    *access_review_reports.urlpatterns,
    *access_reviews.urlpatterns,
    *access_trials.urlpatterns,
    *access_suggestion.urlpatterns,
    *lists.urlpatterns,
    *connection.urlpatterns,
    *publishers.urlpatterns,
    *exchange.urlpatterns,
    *failure_group.urlpatterns,
    *group_resolution.urlpatterns,
    *group_overview.urlpatterns,
    *message_export.urlpatterns,
    *message_search.urlpatterns,
    *new_queue.urlpatterns,
    *dead_letter_override.urlpatterns,
    *definitions.urlpatterns,
    *policies.urlpatterns,
    *operation_jobs.urlpatterns,
    *operations.urlpatterns,
    *queue_messages.urlpatterns,
    *scans.urlpatterns,
    *archive.urlpatterns,
    *publish.urlpatterns,
    *publish_file.urlpatterns,
    *edit_message.urlpatterns,
    *selection_actions.urlpatterns,
    *replay_doubts.urlpatterns,
    *replays.urlpatterns,
    *alerts.urlpatterns,
    *alert_rule_import.urlpatterns,
    *alert_rule_list.urlpatterns,
    *alert_rules.urlpatterns,
    *alert_channels.urlpatterns,
    *search.urlpatterns,
    *pins.urlpatterns,
    *auto_scans.urlpatterns,
    *flow_probe.urlpatterns,
    *load_tests.urlpatterns,
    *charts.urlpatterns,
    *dashboards.urlpatterns,
    *chart_notes.urlpatterns,
    *broker_settings.urlpatterns,
    *retention.urlpatterns,
    *content_settings.urlpatterns,
    *reveal.urlpatterns,
    *collector.urlpatterns,
    *topology.urlpatterns,
    *retry.urlpatterns,
    *teams.urlpatterns,
    *queue_owners.urlpatterns,
    *users.urlpatterns,
    *member_credentials.urlpatterns,
    *sso.urlpatterns,
    *audit.urlpatterns,
    *security.urlpatterns,
    *components.urlpatterns,
    *manual.urlpatterns,
    *health_checks.urlpatterns,
    *time_range.urlpatterns,
    *scope.urlpatterns,
    *legacy_redirects.urlpatterns,
]
