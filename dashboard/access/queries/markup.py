"""Renders the explanations of permission checks as HTML, with quoted names formatted as code."""

import ast
import re
from collections.abc import Iterable
from html import unescape
from typing import Final

from django.utils.html import format_html, format_html_join, strip_tags
from django.utils.safestring import SafeString

from brokers.core.text import formats

_SHORT_PATTERN: Final = 30
_STRING_ESCAPES: Final = frozenset("\\'nrtxuUN")
# An apostrophe inside a word, as in `can't`, is not a quote.
_QUOTED: Final = re.compile(r"""(?<![^\s(])('(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*")(?=[\s.,:;)]|$)""")


def render_quoted_text_as_code(detail: str) -> SafeString:
    """Render a sentence as HTML, turning each quoted name or regex into a `<code>` element."""
    parts = enumerate(_QUOTED.split(detail))
    return join_html(render_code(_unquote_literal(part)) if number % 2 else part for number, part in parts)


def strip_markup(html: str) -> str:
    return unescape(strip_tags(html))


def unescape_quoted_text(detail: str) -> str:
    """Return a sentence as plain text, with each quoted name or regex as a page shows it."""
    return _QUOTED.sub(lambda match: f"'{_unquote_literal(match[0])}'", detail)


def _unquote_literal(part: str) -> str:
    """Remove the quotes, and unescape only what `repr` escaped. A regex keeps its own escapes."""
    if not _STRING_ESCAPES.issuperset(re.findall(r"\\(.)", part)):
        return part[1:-1]
    try:
        text = str(ast.literal_eval(part))
    except SyntaxError, ValueError:
        # The quotes are part of the name. Anyone who can declare a queue can choose its name.
        return part
    return text if repr(text) == part else part[1:-1]


def render_code(text: str) -> SafeString:
    """Render a name or expression as a code element. An empty string is shown as quotation marks."""
    return format_html('<code class="q"><bdi>{}</bdi></code>', formats.escape_bidi_controls(text) or "“”")


def render_pattern(text: str) -> SafeString:
    """Render a permission pattern as a code element. A long pattern wraps between its alternatives."""
    if len(text) <= _SHORT_PATTERN:
        return render_code(text)
    parts = re.split(r"(?<=\|)", formats.escape_bidi_controls(text))
    alternatives = format_html_join("", "<span>{}</span>", ((part,) for part in parts))
    return format_html('<code class="q q--long" dir="ltr">{}</code>', alternatives)


def join_html(parts: Iterable[str | SafeString]) -> SafeString:
    """Concatenate text and HTML fragments, escaping the text."""
    return format_html_join("", "{}", ((part,) for part in parts))
