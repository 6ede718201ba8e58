"""The list of intended breaks matches the changelog, and excuses exactly what it lists."""

from tests.releases.breaks import BREAKS, Break, Name, Result
from tests.releases.catalog import BASELINE_VERSION, ROOT, read_names
from tests.releases.compatibility import (
    TABLE_HEADER,
    check_changelog,
    check_names,
    check_results,
    find_breaking_changes,
)
from tests.releases.scenarios.results import read_recording
from tests.support.cases import all_cases

OFF, ON = "replay default undo: False", "replay default undo: True"
REQUIRED = "replay requires rate"
RECORDED_STEPS = {"done": {"state": "done", "sent": 2}}
UNDO = Break("Undo is on", unrecorded="Upgraded installations keep undo copies.")


def test_changelog_explains_every_break() -> None:
    errors = list(check_changelog((ROOT / "CHANGELOG.md").read_text(), BASELINE_VERSION, BREAKS))
    assert not errors, "\n".join(errors)


def test_every_break_has_its_own_title_and_a_change_that_is_checked() -> None:
    assert len({entry.title for entry in BREAKS}) == len(BREAKS)
    assert not [entry.title for entry in BREAKS if not (entry.names or entry.results or entry.unrecorded)]
    assert {name.interface for entry in BREAKS for name in entry.names} <= read_names().keys()
    assert {result.path.split("/")[0] for entry in BREAKS for result in entry.results} <= read_recording().keys()


def test_only_removed_names_and_new_requirements_are_breaking() -> None:
    kept = {"rule", "rule takes name: string", "rule takes steps: array"}
    recorded = kept | {"rule requires name", "rule takes note: string"}
    compatible = {"team requires name", "rule takes owner: object", "rule requires owner.name"}
    required = {"rule requires steps", "rule requires steps[].delay"}
    assert find_breaking_changes(recorded, kept | compatible | required) == ({"rule takes note: string"}, required)


def unlisted(change: Name | Result) -> str:
    return f"Not in breaks.py: {change}"


def stale(change: Name | Result) -> str:
    return f"'Title' lists a change that didn't happen: {change}"


@all_cases(
    "current, listed, errors",
    [
        ({OFF, "replay takes rate: integer"}, (), []),
        ({ON}, (), [unlisted(Name("mcp", OFF, ON))]),
        ({ON}, (Name("mcp", OFF, ON),), []),
        ({ON}, (Name("api", OFF, ON),), [unlisted(Name("mcp", OFF, ON))]),
        ({OFF}, (Name("mcp", OFF, ON),), [stale(Name("mcp", OFF, ON))]),
        ({"replay default undo: None"}, (Name("mcp", OFF, ON),), [stale(Name("mcp", OFF, ON))]),
        ({ON}, (Name("mcp", OFF, ""),), [stale(Name("mcp", OFF, ""))]),
        (set(), (), [unlisted(Name("mcp", OFF, ""))]),
        (set(), (Name("mcp", OFF, ""),), []),
        ({OFF, REQUIRED}, (), [unlisted(Name("mcp", "", REQUIRED))]),
        ({OFF, REQUIRED}, (Name("mcp", "", REQUIRED),), []),
        ({OFF}, (Name("mcp", "", REQUIRED),), [stale(Name("mcp", "", REQUIRED))]),
    ],
)
def test_a_name_may_change_only_as_listed(current, listed, errors) -> None:
    assert list(check_names("mcp", {"replay", OFF}, {"replay", *current}, [Break("Title", names=listed)])) == errors


PAUSED = Result("replay/done/state", "paused")


@all_cases(
    "changes, listed, errors",
    [
        ({"added": 1}, (), []),
        ({"state": "paused"}, (), [f"{unlisted(PAUSED)}, recorded as 'done'"]),
        ({"state": "paused"}, (PAUSED,), []),
        ({"state": "paused", "sent": 1}, (PAUSED,), [f"{unlisted(Result('replay/done/sent', 1))}, recorded as 2"]),
        ({"state": "failed"}, (PAUSED,), ["'Title' lists another value: replay/done/state: 'paused' became 'failed'"]),
        ({}, (PAUSED,), [stale(PAUSED)]),
        ({}, (Result("replay-command/done/state", "paused"),), []),
    ],
)
def test_a_result_may_change_only_as_listed(changes, listed, errors) -> None:
    today = {"done": RECORDED_STEPS["done"] | changes}
    assert list(check_results("replay", RECORDED_STEPS, today, [Break("Title", results=listed)])) == errors


@all_cases(
    "row, breaks, errors",
    [
        ("", [], []),
        (r"| **Undo is on.** Also after an upgrade | Safety | Run `a \| b` |", [UNDO], []),
        ("", [UNDO], ["The changelog has no row for 'Undo is on'."]),
        ("| **Undo is on** | Safety | Nothing |", [], ["The changelog's row 'Undo is on' isn't in breaks.py."]),
        *(
            (row, [UNDO], ["The changelog's row 'Undo is on' needs a gain and an upgrade step."])
            for row in ("| **Undo is on** | | Nothing |", "| **Undo is on** | Safety ||", "| **Undo is on** | Safety |")
        ),
    ],
)
def test_a_break_needs_a_complete_row_above_the_baseline(row, breaks, errors) -> None:
    table = f"{TABLE_HEADER}\n|---|---|---|\n"
    changelog = f"## 3.0.0\n\n{table}{row}\n\n## 2.0.0 (May)\n\n{table}| **Undo is on** | Safety | Nothing |\n"
    assert list(check_changelog(changelog, "2.0.0", breaks)) == errors


def test_changelog_must_have_the_baseline_section() -> None:
    assert list(check_changelog("# Changelog\n", "2.0.0", [])) == ["The changelog has no section for 2.0.0."]
