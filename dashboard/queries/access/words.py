"""Sentences of the permission engine as a page draws them: it writes names and expressions in quotes."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterable
from typing import Final

from django.utils.html import format_html, format_html_join
from django.utils.safestring import SafeString

from dashboard import formats

# A quote within a word, as in `can't`, is none.
_QUOTED: Final = re.compile(r"""(?<![^\s(])('(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*")(?=[\s.,:;)]|$)""")


def with_code(sentence: str) -> SafeString:
    """Return a sentence with its names and expressions as code, as they are on the broker."""
    parts = enumerate(_QUOTED.split(sentence))
    return joined(code(_unquoted(part)) if number % 2 else part for number, part in parts)


def _unquoted(part: str) -> str:
    try:
        return str(ast.literal_eval(part))
    except (SyntaxError, ValueError):
        # The name itself has the quotes: anybody who may declare a queue chooses its name.
        return part


def code(text: str) -> SafeString:
    """Return a name or an expression as code; an empty one as quotes."""
    return format_html('<code class="q"><bdi>{}</bdi></code>', formats.unturned(text) or "“”")


def joined(parts: Iterable[str | SafeString]) -> SafeString:
    """Return words and code one after the other."""
    return format_html_join("", "{}", ((part,) for part in parts))
