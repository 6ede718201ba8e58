"""Warns about new names that differ invisibly from the name that clients will use."""

from __future__ import annotations

import unicodedata


def warn_about_hidden_characters(kind: str, name: str) -> str:
    """Return a warning if a name has surrounding whitespace or an invisible character, or else ""."""
    hidden = next((one for one in name if unicodedata.category(one) in {"Cc", "Cf", "Zs"} and one != " "), "")
    if hidden:
        problem = f"contains the invisible character U+{ord(hidden):04X}"
    elif name != name.strip():
        problem = f"{'ends' if name.endswith(' ') else 'begins'} with a space"
    else:
        return ""
    return f"The {kind} name “{name}” {problem}. Clients that leave it out won’t find the {kind}."
