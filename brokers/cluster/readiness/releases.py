"""RabbitMQ's release series: support dates, Erlang versions and the supported in-place upgrades.

Sources: rabbitmq.com/release-information, /docs/upgrade and /docs/which-erlang.
"""

from dataclasses import dataclass
from datetime import date
from typing import Final

from brokers.core import clock
from brokers.rabbitmq.versions import parse_version_numbers

# The date on which the sources were read. RabbitMQ's team sometimes extends a support date.
AS_OF: Final = date(2026, 8, 21)

Release = tuple[int, ...]


@dataclass(frozen=True, slots=True)
class Series:
    """A release series. `erlang` is the Erlang version range that its latest patch release supports."""

    release: Release
    released: date
    community_support: date
    commercial_support: date
    erlang: str
    upgrades_from: tuple[Release, ...] = ()

    @property
    def name(self) -> str:
        return format_release(self.release)

    def excludes_erlang(self, version: str) -> bool:
        bounds = [parse_version_numbers(bound) for bound in self.erlang.split(" to ")]
        oldest, newest = bounds[0], bounds[-1]
        running = parse_version_numbers(version)
        return bool(running) and (running < oldest or running[: len(newest)] > newest)


SERIES: Final = (
    Series((3, 10), date(2022, 5, 3), date(2022, 9, 30), date(2023, 12, 31), "24.3 to 25.3"),
    Series((3, 11), date(2022, 9, 28), date(2023, 6, 30), date(2024, 6, 30), "25.0 to 25.3", ((3, 10),)),
    Series((3, 12), date(2023, 6, 2), date(2024, 2, 29), date(2025, 6, 30), "25.0 to 26.2", ((3, 11),)),
    Series((3, 13), date(2024, 2, 22), date(2024, 9, 30), date(2029, 12, 31), "26.0 to 26.2", ((3, 12),)),
    Series((4, 0), date(2024, 9, 18), date(2025, 4, 30), date(2026, 9, 30), "26.2 to 27", ((3, 13),)),
    Series((4, 1), date(2025, 4, 15), date(2026, 1, 31), date(2027, 4, 30), "26.2 to 27", ((3, 13), (4, 0))),
    Series((4, 2), date(2025, 10, 28), date(2026, 7, 31), date(2030, 6, 30), "27", ((3, 13), (4, 0), (4, 1))),
    Series((4, 3), date(2026, 4, 23), date(2026, 11, 30), date(2028, 4, 30), "27", ((4, 2),)),
)
BY_NAME: Final = {".".join(map(str, series.release)): series for series in SERIES}


def format_release(release: Release) -> str:
    """Return "4.3" for (4, 3)."""
    return ".".join(map(str, release))


def list_newer_release_series(release: Release) -> list[Series]:
    """Return the series that are newer than `release`, oldest first."""
    return [series for series in SERIES if series.release > release]


def is_out_of_support(release: Release) -> bool:
    """Return whether community support for a release has ended. The newest known series counts as supported."""
    today = clock.now().date()
    ended = max(series.release for series in SERIES[:-1] if series.community_support < today or series is SERIES[0])
    return (3,) <= release[:2] <= ended


def find_upgrade_path(current: Release, target: Series) -> list[Series]:
    """Return the shortest sequence of release series from `current`, which must be a known series, to `target`."""
    path: list[Series] = []
    while current < target.release:
        path.append([one for one in SERIES if current in one.upgrades_from and one.release <= target.release][-1])
        current = path[-1].release
    return path
