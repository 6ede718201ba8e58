"""Lists the generated reference pages and lists of settings by file path."""

from collections.abc import Callable

from brokers.metrics import document
from brokers.rabbitmq.operations import parity
from dashboard.install.reference.commands import render_command_reference
from dashboard.install.reference.endpoints import render_endpoint_reference
from dashboard.install.reference.settings import (
    render_chart_settings,
    render_compose_settings,
    render_settings_reference,
)

PAGES: dict[str, Callable[[], str]] = {
    "docker/compose.settings.yaml": render_compose_settings,
    "docker/helm/warren/files/settings.yaml": render_chart_settings,
    "docs/reference/metrics.md": document.render_metrics_page,
    "docs/reference/parity.md": parity.render_feature_comparison_page,
    "docs/reference/api.md": render_endpoint_reference,
    "docs/reference/commands.md": render_command_reference,
    "docs/reference/settings.md": render_settings_reference,
}
