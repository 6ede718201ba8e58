"""Template tags for displaying long names and regular expressions, and for the name of Warren's CLI command."""

import re

from django import template
from django.utils.html import format_html, format_html_join
from django.utils.safestring import SafeString

from brokers.core.text.formats import escape_bidi_controls
from dashboard.core.config.data_folder import COMMAND

register = template.Library()

# Names up to this length fit on any screen. Longer ones are truncated if space is short.
SHORT = 20


@register.simple_tag
def cut(name: str) -> SafeString:
    """Render a name on one line. A long name is truncated and shown in full in a tooltip."""
    name = escape_bidi_controls(name)
    if len(name) <= SHORT:
        return format_html("<bdi>{}</bdi>", name)
    return format_html('<bdi class="cut" data-tip="{}" tabindex="0">{}</bdi>', name, name)


@register.filter
def wrap_pattern(pattern: str) -> SafeString:
    """Render a regular expression so that it can wrap onto a new line at each `|`."""
    *alternatives, last = re.split(r"(?<=\|)", pattern)
    return format_html("{}{}", format_html_join("", "{}<wbr>", ((part,) for part in alternatives)), last)


@register.simple_tag
def command() -> str:
    """Return Warren's command name: `warren` in an installed package, or `manage.py` in a source checkout."""
    return COMMAND
