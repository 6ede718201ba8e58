"""Lints the formatting of templates, style sheets and scripts: `python -m tests.support.guards.markup_lines`.

Lines have at most 120 characters. Templates have one element per line, and closing tags align with their opening tags.
Style sheets have one declaration per line. Markup that a component renders must not be written by hand. Variables in
`<bdi>` must use `escape_bidi`. `make lint` runs this module.
"""

import re
import sys
from collections.abc import Iterator
from pathlib import Path

WIDTH = 120
DJANGO_TAG = r"\{%.*?%\}|\{\{.*?\}\}|\{\#.*?\#\}"
ELEMENT = rf"""</?[a-zA-Z!](?:{DJANGO_TAG}|"(?:{DJANGO_TAG}|[^"])*+"|'(?:{DJANGO_TAG}|[^'])*+'|[^>])*+>"""
VOID = frozenset({"area", "br", "col", "embed", "hr", "img", "input", "link", "meta", "source", "track", "wbr"})
# Django doesn't allow a line break inside a tag, and a tooltip would show one.
_UNBREAKABLE = re.compile(r"""\s*(\{%(?:(?!%\}).)*%\}|data-tip="[^"]*">?)""")
_TAG = re.compile(rf"{DJANGO_TAG}|{ELEMENT}", re.DOTALL)
_NAME = re.compile(r"(?:\{%\s*|</?)([\w-]*)")
_QUOTED = re.compile(r""""[^"]*"|'[^']*'""")
_COMMENT = re.compile(r"/\*.*?\*/", re.DOTALL)
# Matches more code after a declaration or a rule.
_MORE = re.compile(r"[;}]\s*[^\s;}]")
# The markup of each component of dashboard/core/tags/components.py: element, and class or `rel`.
_COMPONENTS = {
    "card": r"(section|article) class=card|(?!summary)\w+ class=card__h",
    "table": r"\w+ class=(tw|tbl)",
    "page_header": r"\w+ class=(ph|ph__t|crumb)",
    "tabs": r"\w+ class=tabs",
    "pager": r"a rel=(prev|next)",
    "dialog": r"dialog|\w+ class=dialog(__\w)?",
}
# Templates that may write one component's markup by hand.
_EXEMPT = {
    # The wrapper is swapped, and holds either a table or an empty state.
    Path("templates/messages/dead_letters/list_table.html"): "table",
    # The palette has no title or button row.
    Path("templates/shell/palette.html"): "dialog",
}

# A line number and an error message.
Fault = tuple[int, str]


def find_markup_errors(suffix: str, source: str, *, exempt: str = "") -> list[Fault]:
    """Return the formatting errors in an `.html`, `.css` or `.js` file."""
    lines = source.split("\n")
    found = [
        (number, f"{len(line)} characters")
        for number, line in enumerate(lines, 1)
        if len(line) > WIDTH and not _UNBREAKABLE.fullmatch(line)
    ]
    if suffix == ".html":
        found += [
            *_find_crowded_lines(lines),
            *_find_misplaced_tags(source),
            *_find_bad_line_breaks(source),
            *_find_unescaped_names(source),
            *_find_handwritten_components(source, exempt=exempt),
        ]
    elif suffix == ".css":
        plain = _COMMENT.sub(lambda comment: "\n" * comment[0].count("\n"), _QUOTED.sub("", source)).split("\n")
        found += [(number, "2 declarations") for number, line in enumerate(plain, 1) if _MORE.search(line)]
    return found


def _find_crowded_lines(lines: list[str]) -> Iterator[Fault]:
    """Yield errors for lines with adjacent elements, or with a trailing space."""
    for number, line in enumerate(lines, 1):
        # <bdi> isolates external text, and may sit next to another element like a quotation mark.
        bare = re.sub(r"</?bdi[^>]*>|\{%.*?%\}", "", re.sub(r"\{\{.*?\}\}|\{% bdi .*?%\}", "text", line))
        # A line break between two inline elements would render as a space.
        bare = re.sub(r"</(?:a|span)>(?=<(?:a|span)\b)", "", bare)
        if re.search(r"><[a-z]", _QUOTED.sub("", bare)):
            yield number, "2 elements"
        if line != line.rstrip():
            yield number, "trailing whitespace"


def _find_bad_line_breaks(source: str) -> Iterator[Fault]:
    """Yield errors for line breaks inside a Django tag, which Django then prints as text, or inside a tooltip."""
    for found in re.finditer(DJANGO_TAG, source, re.DOTALL):
        if "\n" in found[0]:
            yield source.count("\n", 0, found.start()) + 1, "line break in a Django tag"
    for found in re.finditer(rf'data-tip="(?:{DJANGO_TAG}|[^"\n])*+\n', source):
        yield source.count("\n", 0, found.start()) + 1, "line break in a tooltip"


def _find_unescaped_names(source: str) -> Iterator[Fault]:
    """Yield errors for variables in `<bdi>` whose last filter isn't `escape_bidi`."""
    for tag in _TAG.finditer(source):
        if re.match(r"<bdi\b", tag[0]):
            content = source[tag.end() :].partition("</bdi>")[0]
            for variable in re.finditer(r"\{\{\s*(.*?)\s*\}\}", content):
                if not variable[1].endswith("|escape_bidi"):
                    number = source.count("\n", 0, tag.end() + variable.start()) + 1
                    yield number, f"use {{% bdi {variable[1]} %}} or |escape_bidi"


def _find_handwritten_components(source: str, *, exempt: str) -> Iterator[Fault]:
    """Yield elements that a component should render."""
    for tag in _TAG.finditer(source):
        if not (element := re.match(r"<(\w+)", tag[0])):
            continue
        attributes = re.findall(r"""\s(class|rel)=["']([^"']*)""", re.sub(DJANGO_TAG, " ", tag[0], flags=re.DOTALL))
        marks = [element[1], *(f"{element[1]} {name}={one}" for name, value in attributes for one in value.split())]
        for component, pattern in _COMPONENTS.items():
            if any(re.fullmatch(pattern, mark) for mark in marks) and component != exempt:
                yield source.count("\n", 0, tag.start()) + 1, f"use {{% {component} %}}"


def _find_misplaced_tags(source: str) -> Iterator[Fault]:
    """Yield errors for unbalanced tags, and for closing tags not aligned with their opening tags."""
    blocks = set(re.findall(r"\{%\s*end(\w+)", source))
    opened: list[tuple[str, int, int]] = []
    for tag in _TAG.finditer(source):
        text = tag[0]
        name = match[1] if (match := _NAME.match(text)) else ""
        start = source.rfind("\n", 0, tag.start()) + 1
        indentation = re.match(" *", source[start:])[0]
        number = source.count("\n", 0, start) + 1
        if text.startswith("</") or (text.startswith("{%") and name.startswith("end")):
            closed, begun, expected = opened.pop() if opened else ("", 0, "")
            if closed != name.removeprefix("end"):
                yield number, f"{text} closes {closed} of line {begun}" if closed else f"{text} closes nothing"
                return
            if start + len(indentation) == tag.start() and indentation != expected:
                yield number, f"{text} doesn't stand under line {begun}"
        elif name in blocks if text.startswith("{%") else name and name not in VOID and not text.endswith("/>"):
            opened.append((name, number, indentation))
    yield from ((number, f"{name} is never closed") for name, number, _ in opened)


def main(folders: list[str]) -> int:
    """Print the errors of all files in the folders, and return the exit code."""
    found = [
        f"{path}:{number}: {detail}"
        for folder in folders
        for path in sorted(Path(folder).rglob("*"))
        if path.suffix in {".html", ".css", ".js"}
        for number, detail in find_markup_errors(path.suffix, path.read_text(), exempt=_EXEMPT.get(path, ""))
    ]
    sys.stdout.writelines(f"{line}\n" for line in found)
    return bool(found)


if __name__ == "__main__":
    sys.exit(main(["templates", "static"]))
