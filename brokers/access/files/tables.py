"""Reads the permission tables that rabbitmqctl and rabbitmqadmin print."""

import csv
import re
from itertools import pairwise
from typing import Final

from brokers.access.files.contents import Contents, Unresolved
from brokers.access.files.nodes import Fields
from brokers.core.text_encoding import FileError

_BANNER: Final = re.compile(r'Listing\s(topic\s)?permissions\s(?:for|in)\s(vhost|user)\s"(.*)"[\s.]*')
_COLUMNS: Final = frozenset({"user", "vhost", "exchange", "configure", "write", "read"})
# rabbitmqctl's pretty_table draws lines with a terminal's alternate character set.
_DRAWN: Final = re.compile(r"\x1b\(0(\w+)\x1b\(B|\x1b\[\d*m")
# Borders, and the separators of a spreadsheet's empty row.
_IGNORED: Final = re.compile(r'[,;"\s]+|[-+|:=\s\u2500-\u257f]*|\.\.\.done\.|```\w*')
_FIRST_LINES: Final = 20
_MIN_COLUMNS: Final = 4


def read_table(text: str, contents: Contents) -> list[Fields] | None:
    """Return the rows of one or more tables, or None if the text isn't a table. Raises FileError."""
    first = re.split(r"\r\n?|\n", _remove_terminal_codes(text[:10_000]))[:_FIRST_LINES]
    if not any(_BANNER.fullmatch(line) or _read_header(line) for line in first):
        return None
    rows: list[Fields] = []
    header, columns, shared = "", list[str](), dict[str, str]()
    for number, line in enumerate(re.split(r"\r\n?|\n", _remove_terminal_codes(text)), 1):
        if banner := _BANNER.fullmatch(line):
            # Some commands print no header.
            header, shared = "\t", {banner[2]: banner[3]}
            subject = "user" if banner[2] == "vhost" else "vhost"
            columns = [subject, "exchange" if banner[1] else "configure", "write", "read"]
        elif names := _read_header(line):
            header, columns = line, names
        elif columns and not _IGNORED.fullmatch(line):
            # A pattern can end with a space. It is padding only if the header has it too.
            cells = _split_row(line.rstrip(" ") if header.endswith(" ") else line, header)
            if not any(cells[len(columns) :]):
                cells = cells[: len(columns)]
            if len(cells) != len(columns):
                raise FileError(
                    f"Line {number} doesn't have the columns {', '.join(columns)}. Save the command's output "
                    "unchanged, or use rabbitmqctl's --formatter json."
                )
            row = shared | dict(zip(columns, cells, strict=True))
            # Warren's own exports have such rows, and both kinds of permissions in one table.
            if row.get("type") == "note" or row.get("write") == row.get("read") == "unknown":
                unknown = (row.get("user") or None, row.get("vhost") or None)
                contents.unresolved.append(Unresolved(f"line {number}", "the export is incomplete", *unknown))
                continue
            if row.get("topic_exchange"):
                row["exchange"] = row["topic_exchange"]
                row.pop("configure", None)
            rows.append(Fields({name: cell for name, cell in row.items() if name in _COLUMNS}))
            rows[-1].line = number
    return rows


def _remove_terminal_codes(text: str) -> str:
    return _DRAWN.sub(lambda match: "│" if match[1] == "x" else "", text)


def _read_header(line: str) -> list[str]:
    names = re.findall(r'[^\s|│,;"]+', line.lower())
    known = _COLUMNS.intersection(names)
    # A spreadsheet may have more columns, such as a comment.
    is_header = {"write", "read"} < known and len(known) >= _MIN_COLUMNS and all(name.isidentifier() for name in names)
    return names if is_header else []


def _split_row(line: str, header: str) -> list[str]:
    if "\t" in header and '"' not in header:
        return line.split("\t")
    if "│" in header:
        return [cell.strip() for cell in line.split("│")[1:-1]]
    if "|" in header:
        # Patterns contain | too, so the header's positions decide.
        bars = [match.start() for match in re.finditer(r"\|", header)]
        if all(line[bar : bar + 1] == "|" for bar in bars):
            return [line[start + 1 : end].strip() for start, end in pairwise(bars)]
        return [cell.strip() for cell in re.split(r"(?:^| )\|(?= |$)", line.strip())[1:-1]]
    if separator := re.search("[,;\t]", header):
        try:
            return next(csv.reader([line], delimiter=separator[0], skipinitialspace=f"{separator[0]} " in header))
        except csv.Error:
            return []
    return line.split()
