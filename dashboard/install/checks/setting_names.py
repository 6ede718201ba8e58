"""Finds environment variables that look like settings but have no effect."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from difflib import get_close_matches

from dashboard.common.process_checks.finding import Finding
from dashboard.core.config.environment import FILE_SUFFIX
from dashboard.core.config.settings_catalog import VARIABLES

_PREFIX = "WARREN_"


def find_misspelled_settings(names: Iterable[str]) -> Iterator[Finding]:
    # The common prefix would make all names look alike.
    known = [name.removeprefix(_PREFIX) for name in VARIABLES]
    for name in sorted({*names} - VARIABLES):
        if name.startswith(("WARREN_TEST_", "WARREN_BENCH_")):
            continue
        prefix, _, rest = name.upper().replace("-", "_").partition("_")
        has_misspelled_prefix = {rest, rest.removesuffix(FILE_SUFFIX)} & {*known} and get_close_matches(
            prefix, ["WARREN"], cutoff=0.8
        )
        if prefix != "WARREN" and not has_misspelled_prefix:
            continue
        candidates = [*known]
        if rest.endswith(FILE_SUFFIX):
            candidates += [other + FILE_SUFFIX for other in known if not other.endswith((FILE_SUFFIX, "_DIR"))]
        rest = re.sub(r"^(DATABASE|REDIS)_(HOST|PORT|USER|PASSWORD|NAME)$", r"\1_URL", rest.replace("DB_", "DATABASE_"))
        closest = get_close_matches(rest, candidates, 1, cutoff=0.55)
        remedy = f"Did you mean {_PREFIX}{closest[0]}?" if closest else "See Settings in the manual."
        yield Finding("Settings", f"{name} is not a Warren setting and has no effect.", remedy)
