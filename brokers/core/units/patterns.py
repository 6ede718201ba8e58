"""Name patterns are globs: `*` matches any text, `?` one character, and `[abc]` one of a set."""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from fnmatch import translate
from typing import Final

_REGEX_SIGNS: Final = re.compile(r"\A\^|\$\Z|\.[*+]|[|\\]|\][+{]")
_GROUP: Final = re.compile(r"\((?:\?:)?([^()]*)\)(?![*+?{])")
_BRACES: Final = re.compile(r"\{([^{}]*,[^{}]*)\}")
_TOKEN: Final = re.compile(r"(\\.|\[[^\]]+\]|.)([*+]\??)?", re.DOTALL)
_MOST_GLOBS: Final = 8
MAX_PATTERNS: Final = 1000
MAX_PATTERN_LENGTH: Final = 1020
# A set of characters as `fnmatch` reads it, an unclosed bracket, or a comma. A set may contain a comma.
_LIST_TOKEN: Final = re.compile(rf"\[!?+.[^\]]{{0,{MAX_PATTERN_LENGTH}}}+\]|[,[]", re.DOTALL)
# A text input drops line breaks, so it shows them as symbols.
_TO_SYMBOL: Final = {"\n": "␊", "\r": "␍", "␊": "␛␊", "␍": "␛␍", "␛": "␛␛"}
_FROM_SYMBOL: Final = {symbol: char for char, symbol in _TO_SYMBOL.items()}


def escape_glob(name: str) -> str:
    """Return a glob pattern that matches exactly this name, such as `orders[*]` for `orders*`.

    Leading and trailing whitespace is escaped too, because forms strip it.
    """
    return re.sub(r"[*?[]|\A\s|\s\Z", r"[\g<0>]", name)


def unescape_glob(pattern: str) -> str:
    """Convert an escaped glob pattern back to a plain name. Return "" if the pattern has wildcards."""
    parts = re.split(r"\[([*?[]|\s)\]", pattern)
    return "" if any(char in part for part in parts[::2] for char in "*?[") else "".join(parts)


def parse_pattern_list(text: str) -> list[str]:
    """Split the text of a form field at commas and line breaks. `[,]` is a comma in a name."""
    lines = (_replace_tokens(line, {",": "\n", "[,]": ","}) for line in re.split(r"[\r\n]", text))
    patterns = filter(None, (pattern.strip() for line in lines for pattern in line.split("\n")))
    return [re.sub("␛?[␊␍]|␛␛", lambda symbol: _FROM_SYMBOL[symbol[0]], pattern) for pattern in patterns]


def format_pattern_list(patterns: Iterable[str]) -> str:
    """Return the text for a form field, which `parse_pattern_list` reads as patterns with the same meaning."""
    # An unclosed bracket could be closed by a later pattern.
    escaped = (_replace_tokens(pattern, {",": "[,]", "[": "[[]"}) for pattern in patterns)
    visible = ("".join(_TO_SYMBOL.get(char, char) for char in pattern) for pattern in escaped)
    return ", ".join(re.sub(r"\A\s|\s\Z", r"[\g<0>]", pattern) for pattern in visible)


def _replace_tokens(text: str, replacements: Mapping[str, str]) -> str:
    return _LIST_TOKEN.sub(lambda token: replacements.get(token[0], token[0]), text)


def filter_names(pattern: str, names: Collection[str]) -> Iterator[str]:
    """Yield the names that a pattern matches. An empty pattern matches every name."""
    if pattern and not any(char in pattern for char in "*?["):
        return iter([pattern] if pattern in names else [])
    return filter(re.compile(translate(pattern or "*")).match, names)


def explain_pattern_mistake(pattern: str, entry: str = "") -> str:
    """Return advice for a pattern that matches nothing, if it looks like another syntax, or else "".

    The advice depends only on the pattern, so it reveals no names. For a field that holds only one pattern, such as a
    vhost, `entry` is what the field belongs to, such as "rule".
    """
    if pattern != pattern.strip():
        return "Remove the space at its start or end."
    if pattern.startswith("!"):
        if entry:
            return "This pattern can't exclude names. Write the names to include, with * for any text."
        return f'To leave out names, put "{pattern[1:]}" under Except, or under exclude in a file or the API.'
    # `orders.*` is also the usual way to write a glob.
    is_regex = pattern.startswith(".*") or _REGEX_SIGNS.search(pattern.replace(".*", ""))
    if is_regex:
        reason, globs = "Patterns are globs, not regular expressions.", suggest_globs(pattern)
    elif "," in pattern:
        reason = "This is read as one pattern."
        globs = _expand_alternatives(re.sub(r" ?, ?", "|", _BRACES.sub(r"(\1)", pattern)))
    elif pattern.count("{") != pattern.count("}"):
        return "Braces don't list alternatives. Write each pattern in full."
    elif "#" in pattern or "%" in pattern:
        reason = "The wildcards are * and ?."
        globs = ["/" if pattern.upper() == "%2F" else re.sub("[#%]", "*", pattern)]
    else:
        return ""
    quoted = ", ".join(f'"{glob}"' for glob in globs)
    if len(globs) > 1:
        return f"{reason} Use one {entry} for each of {quoted}." if entry else f"{reason} List {quoted} separately."
    return f"{reason} Use {quoted}." if globs else f"{reason} Use * for any text and ? for one character."


def explain_near_miss(pattern: str, names: Collection[str]) -> str:
    """Return advice if a small change would make a valid glob match one of the names, or else ""."""
    if any(filter_names(pattern.lower(), {name.lower() for name in names})):
        return "Patterns are case-sensitive."
    if any(filter_names(glob := pattern.replace(".*", "*"), names)):
        return f'In a glob, a period matches only a period. Use "{glob}".'
    return ""


def suggest_globs(expression: str) -> list[str]:
    """Return the globs that come closest to a regular expression, or none if it is too complex.

    An expression with one anchor is open at its other end, as in RabbitMQ. Without anchors, it matches whole names, as
    in Prometheus. A single period is assumed to be a period.
    """
    globs = [_convert_to_glob(alternative) for alternative in _expand_alternatives(expression)]
    return list(dict.fromkeys(globs)) if all(globs) else []


def _expand_alternatives(expression: str) -> list[str]:
    pending = [expression]
    expanded: list[str] = []
    for _ in range(8 * _MOST_GLOBS):
        text = pending.pop(0)
        if (group := _GROUP.search(text)) and not group[1].startswith("?"):
            pending += [text[: group.start()] + option + text[group.end() :] for option in group[1].split("|")]
        else:
            expanded += filter(None, text.split("|"))
        if not pending:
            return list(dict.fromkeys(expanded)) if len(set(expanded)) <= _MOST_GLOBS else []
    return []


def _convert_to_glob(expression: str) -> str:
    starts, ends = expression.startswith("^"), expression.endswith("$")
    glob = "*" if ends and not starts else ""
    for atom, repeat in _TOKEN.findall(expression.removeprefix("^").removesuffix("$")):
        if atom in "(){}?+^$\\" or (atom[0] == "\\" and atom[1].isalnum() and atom[1] not in "dwS"):
            return ""
        if repeat:
            glob += f"{atom}*" if len(atom) == 1 and atom != "." else "*"
        elif atom[0] == "\\":
            glob += {"d": "[0-9]", "w": "?", "S": "?", "*": "[*]", "?": "[?]", "[": "[[]"}.get(atom[1], atom[1])
        else:
            glob += atom.replace("[^", "[!").replace("[.]", ".")
    return re.sub(r"\*+", "*", f"{glob}*" if starts and not ends else glob)
