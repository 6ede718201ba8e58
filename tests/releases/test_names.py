"""Programs and files written for a release keep working: its public names are all still there."""

from __future__ import annotations

import pytest

from tests.releases.catalog import RELEASES, read_names
from tests.releases.names import INTERFACES

RELEASED = {release: read_names(release) for release in RELEASES}
# Three recorded OpenAPI documents list the choices of an unrelated enum with the same name.
NEVER_ACCEPTED = {
    f"GET /api/v1/brokers/{{broker_id}}/series takes format = {choice!r}"
    for choice in ("counter", "derived", "gauge", "rate", "state")
}


def find_breaking_changes(released: set[str], current: set[str]) -> list[str]:
    missing = released - current - NEVER_ACCEPTED
    removed = [f"removed: {line}" for line in missing if not is_relaxed(line, current)]
    known = {line.partition(": ")[0] for line in released}
    required = [f"added: {line}" for line in current - released if " requires " in line and get_owner(line) in known]
    return sorted(removed + required)


def is_relaxed(line: str, current: set[str]) -> bool:
    """Return whether a line is gone because its field became optional or accepts any type."""
    return " requires " in line or (" takes " in line and f"{line.partition(': ')[0]}: any" in current)


def get_owner(requirement: str) -> str:
    """Return the operation or the parent field that requires a field. A new one is free to require anything."""
    operation, _, path = requirement.partition(" requires ")
    parent = path.rpartition(".")[0].rstrip("[].*")
    return operation if parent in {"", "body"} else f"{operation} takes {parent}"


@pytest.mark.parametrize(
    "interface", [pytest.param(name, marks=pytest.mark.django_db) if name == "metrics" else name for name in INTERFACES]
)
def test_released_names_still_work(interface: str) -> None:
    current = set(INTERFACES[interface]())
    changes = [
        f"{release} {change}"
        for release, names in RELEASED.items()
        for change in find_breaking_changes(names.get(interface, set()), current)
    ]
    assert not changes, "\n".join(changes)


def test_every_recorded_list_is_checked() -> None:
    assert RELEASED
    for release, names in RELEASED.items():
        assert {"api", "commands", "live", "metrics", "settings"} <= names.keys() <= INTERFACES.keys(), release
        assert all(names.values()), release


def test_only_removed_names_and_new_requirements_are_breaking() -> None:
    kept = {"rule", "rule takes name: string", "rule takes steps: array"}
    released = kept | {"rule requires name", "rule takes note: string"}
    compatible = {"team requires name", "rule takes owner: object", "rule requires owner.name"}
    current = kept | compatible | {"rule requires steps", "rule requires steps[].delay"}
    assert find_breaking_changes(released, current) == [
        "added: rule requires steps",
        "added: rule requires steps[].delay",
        "removed: rule takes note: string",
    ]
