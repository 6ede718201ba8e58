"""Generates the settings reference from the catalog of environment variables."""

from dashboard.core.config.settings_catalog import SETTINGS
from dashboard.install.reference.markdown import render_page, render_table

_INTRODUCTION = """\
Warren reads its settings from environment variables.

- To [read a value from a file](../guides/deploy/infrastructure.md#read-secrets-from-files), add `_FILE` to the
  variable's name.
- In URLs, percent-encode special characters in passwords: `%40` for `@`, `%2F` for `/`, `%23` for `#`, `%25` for `%`.
- Warren ignores the variables that Kubernetes sets for a Service, such as `WARREN_PORT=tcp://…`."""


def render_settings_reference() -> str:
    blocks = [_INTRODUCTION]
    for heading, settings in SETTINGS.items():
        rows = [(", ".join(f"`{name}`" for name in names.split()), *text) for names, *text in settings]
        blocks += [f"## {heading}", render_table(("Variable", "Purpose", "Default"), rows)]
    return render_page("Settings", *blocks)
