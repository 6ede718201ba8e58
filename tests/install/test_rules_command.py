"""`warren rules`: export, apply and backtest."""

import json
from io import StringIO
from pathlib import Path

import pytest
from django.core.management import CommandError, call_command

from brokers.alerts.models import Rule
from tests.alerts.histories import declare, make_rule, poll
from tests.support.builders import make_broker

pytestmark = pytest.mark.django_db

RULES = """
- name: Many wait
  measure: ready
  above: 500
- name: Nobody reads
  measure: consumers
  below: 1
"""


@pytest.fixture(autouse=True)
def _no_rules() -> None:
    Rule.objects.all().delete()


@pytest.fixture
def file(tmp_path: Path) -> Path:
    path = tmp_path / "rules.yaml"
    path.write_text(RULES)
    return path


def rules(*arguments: object, errors: StringIO | None = None) -> str:
    out = StringIO()
    call_command("rules", *map(str, arguments), stdout=out, stderr=errors or StringIO())
    return out.getvalue()


def stored() -> dict[str, float | None]:
    return dict(Rule.objects.values_list("name", "above"))


def test_dry_run_prints_the_same_changes_as_apply(file: Path) -> None:
    make_rule(above=100)
    make_rule(name="Old", above=1)
    preview = rules("apply", file, "--dry-run")
    assert preview == "+ Nobody reads\n~ Many wait\n    above: 100 → 500\n  Old (not in the file, kept)\n"
    assert stored() == {"Many wait": 100, "Old": 1}
    assert rules("apply", file) == preview
    assert stored() == {"Many wait": 500, "Nobody reads": None, "Old": 1}
    assert rules("apply", file, "--prune") == "- Old\n"
    assert "Old" not in stored()


def test_reapplying_an_export_changes_nothing(file: Path, tmp_path: Path) -> None:
    rules("apply", file)
    exported = tmp_path / "exported.yaml"
    rules("export", exported)
    assert exported.read_text() == rules("export")
    assert rules("apply", exported, "--prune") == "No changes.\n"


def test_no_rule_is_applied_if_a_channel_is_missing(file: Path) -> None:
    file.write_text(f"{RULES}  notify: [on-call]\n")
    with pytest.raises(CommandError, match=r"Nobody reads: .*on-call"):
        rules("apply", file, "--dry-run")
    with pytest.raises(CommandError, match=r"on-call.*Nothing was changed\."):
        rules("apply", file)
    assert stored() == {}


def test_invalid_file_or_time_range_raises_a_clear_error(file: Path, tmp_path: Path) -> None:
    missing = tmp_path / "nowhere" / "rules.yaml"
    with pytest.raises(CommandError, match=r"Can't read .*: No such file"):
        rules("apply", missing)
    with pytest.raises(CommandError, match=r"Can't write .*: No such file"):
        rules("export", missing)
    with pytest.raises(CommandError, match="--span: "):
        rules("backtest", file, "--span", "lately")
    file.write_text(RULES.replace("measure: consumers", "measure: readers"))
    with pytest.raises(CommandError, match=r"(?s)readers.*Nothing was changed\."):
        rules("apply", file)
    assert stored() == {}


def test_backtest_prints_each_time_a_rule_would_fire(file: Path) -> None:
    broker = make_broker("shop")
    declare(broker, ["orders", "mails"])
    for place, ready in enumerate([0, 600, 900, 0, 0]):
        poll(broker, place, ready=[ready, 0], consumers=[1, 1])
    said = StringIO()
    [line] = rules("backtest", file, "--span", "6h", errors=said).splitlines()
    episode = json.loads(line)
    assert {"rule": "Many wait", "broker": "shop", "object": "orders", "peak": 900}.items() <= episode.items()
    assert said.getvalue() == "Many wait would have fired once.\nNobody reads would have fired 0 times.\n"
    assert stored() == {}
