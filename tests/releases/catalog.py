"""Finds the recorded releases and defines the format of their files."""

import re
import tarfile
from collections.abc import Iterable, Iterator
from pathlib import Path

FOLDER = Path(__file__).resolve().parent
ROOT = FOLDER.parents[1]
COMMIT = re.compile(r"[0-9a-f]{7,40}")
RELEASES = sorted(path.name for path in FOLDER.iterdir() if COMMIT.fullmatch(path.name))
# The release whose interfaces are recorded. The others have only their data.
BASELINE = "7025d514"
BASELINE_VERSION = "1.3.0"
ENGINES = ("sqlite", "postgresql")
DATA = "data.tar.xz"


def read_data(release: str) -> dict[str, bytes]:
    """Return the files in a release's data archive, by name."""
    with tarfile.open(FOLDER / release / DATA) as archive:
        return {member.name: archive.extractfile(member).read() for member in archive}


def read_names() -> dict[str, set[str]]:
    """Return the baseline's public names, by interface."""
    return {path.stem: set(_parse_names(path.read_text())) for path in sorted((FOLDER / BASELINE).glob("*.txt"))}


def format_names(names: Iterable[str]) -> str:
    """Return one line per name. An indented line continues the last line that isn't indented."""
    lines, heading = [], ""
    for name in sorted(names):
        if name.startswith(f"{heading} "):
            lines.append(f" {name.removeprefix(heading)}\n")
        else:
            heading = name
            lines.append(f"{name}\n")
    return "".join(lines)


def _parse_names(text: str) -> Iterator[str]:
    heading = ""
    for line in text.splitlines():
        if line.startswith(" "):
            yield heading + line[1:]
        else:
            heading = line
            yield line
