"""Warns about new names that differ invisibly from the name that clients will use."""

import unicodedata


def warn_about_hidden_characters(kind: str, name: str) -> str:
    """Return a warning if a name has surrounding whitespace or an invisible character, or else ""."""
    problem = describe_hidden_character(name)
    return problem and f"The {kind} name “{name}” {problem}. Clients that leave it out won’t find the {kind}."


def describe_hidden_character(name: str) -> str:
    """Return a phrase such as `ends with a space`, or "" if the name has no hidden character."""
    hidden = next((one for one in name if unicodedata.category(one) in {"Cc", "Cf", "Zs"} and one != " "), "")
    if hidden:
        return f"contains the invisible character U+{ord(hidden):04X}"
    return f"{'ends' if name.endswith(' ') else 'begins'} with a space" if name != name.strip() else ""
