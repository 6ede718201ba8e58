"""Runs backup, key rotation, key removal, revocation and restore in random order, through the real commands.

Each step either refuses and changes nothing, or leaves every secret readable and every revoked token dead.
"""

import random
import shutil
import tempfile
from collections import Counter
from contextlib import ExitStack
from functools import cache
from pathlib import Path
from typing import Any

import hypothesis
import pytest
from django.conf import settings
from django.core.management import CommandError
from django.test import override_settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule, run_state_machine_as_test

from dashboard.accounts.models import AuditEntry
from dashboard.install.backup import rows as backup_rows
from dashboard.install.checks.key_check import check_key_matches_database
from tests.install.backup.commands import add_user, create_token, dump_database, is_accepted, run, store_secrets
from tests.install.backup.conftest import use_database
from tests.releases.sample.encrypted import read_encrypted_values
from tests.soak.size import choose_size

# Each seed runs 180 steps through the real commands, which is slow on a shared core.
pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200)]
RUNS, STEPS = 6, 30
ACTIONS = (
    *("back_up", "add_key", "put_key_back", "add_secrets", "add_token", "revoke_token"),
    *("rotate", "replace_key"),
    *("remove_key", "restore") * 2,
)


def read_secrets() -> dict[str, Any]:
    """Decrypt everything with each feature's own code, not with the registry."""
    values = read_encrypted_values()
    del values["undo_steps"]  # They belong to the audit log, which a restore doesn't roll back.
    return {name: sorted(map(repr, rows.values())) for name, rows in values.items()}


class Recovery(RuleBasedStateMachine):
    def __init__(self, template: Path, seed: int, totals: Counter[str]) -> None:
        super().__init__()
        self.totals, self.chance, self.stack = totals, random.Random(seed), ExitStack()
        self.folder = Path(self.stack.enter_context(tempfile.TemporaryDirectory()))
        self.stack.enter_context(use_database(str(shutil.copyfile(template, self.folder / "warren.sqlite3"))))
        self.stack.enter_context(override_settings(WARREN_SECRET_KEYS=[run("make_key")]))
        self.all_keys = list(settings.WARREN_SECRET_KEYS)
        self.needed_keys, self.valid, self.revoked, self.entries = set(), set(), set(), set()
        self.tokens, self.backups = [], []
        add_user("root")
        for prepare in (self.add_secrets, self.add_token, self.back_up, self.add_token, self.back_up):
            prepare(0)
        totals["runs"] += 1

    def teardown(self) -> None:
        self.stack.close()

    # One rule with a uniform choice: with separate rules, Hypothesis disables most of them in each run.
    @rule(drawn=st.integers())
    def step(self, drawn: int) -> None:
        self.chance.seed(f"{self.chance.random()} {drawn}")
        action, number = self.chance.choice(ACTIONS), self.chance.randrange(60)
        hypothesis.note(f"{action}({number})")
        self.totals.update(["steps", action])
        getattr(self, action)(number)

    def back_up(self, _: int) -> None:
        path = self.folder / f"{len(self.backups)}.backup"
        run("backup", path)
        self.backups.append((path, self.secrets, set(self.valid), set(self.needed_keys)))

    def restore(self, number: int) -> None:
        path, secrets, valid, needed = self.backups[number % len(self.backups)]
        before = dump_database()
        try:
            run("restore", path, "--replace")
        except CommandError:
            assert not needed <= set(settings.WARREN_SECRET_KEYS), "refused although no key is missing"
            assert dump_database() == before
            self.totals["refused restores"] += 1
        else:
            self.secrets, self.valid = secrets, valid - self.revoked
            self.needed_keys |= needed

    def rotate(self, _: int) -> None:
        run("rotate_keys")
        self.needed_keys = {settings.WARREN_SECRET_KEYS[0]}

    def add_key(self, _: int) -> None:
        self.all_keys.append(run("make_key"))
        self.restart([self.all_keys[-1], *settings.WARREN_SECRET_KEYS])

    def replace_key(self, _: int) -> None:
        """Follow all steps of the documented rotation."""
        self.add_key(0)
        self.rotate(0)
        self.restart(settings.WARREN_SECRET_KEYS[:1])

    def put_key_back(self, number: int) -> None:
        self.restart([*dict.fromkeys([*settings.WARREN_SECRET_KEYS, self.all_keys[number % len(self.all_keys)]])])

    def remove_key(self, number: int) -> None:
        keys = list(settings.WARREN_SECRET_KEYS)
        del keys[number % len(keys)]
        self.restart(keys or [run("make_key")])  # Without a key, Warren generates one.

    def restart(self, keys: list[str]) -> None:
        before, previous = dump_database(), settings.WARREN_SECRET_KEYS
        settings.WARREN_SECRET_KEYS = keys
        if check_key_matches_database().remedy:
            assert not self.needed_keys <= set(keys), "refused although no key is missing"
            with pytest.raises(CommandError):
                run("rotate_keys")
            self.back_up(0)  # It restores once the key is back.
            for path in [path for path, *_, needed in self.backups if needed <= set(keys)][:1]:
                with pytest.raises(CommandError, match="was not replaced"):
                    run("backup", path)
            changed = {table for table, rows in dump_database().items() if rows != before[table]}
            assert changed == {"periodic_backupresult"}  # A backup records its result.
            settings.WARREN_SECRET_KEYS = previous
            self.totals["refused starts"] += 1

    def add_secrets(self, _: int) -> None:
        assert not check_key_matches_database().remedy  # Only a process that has started stores secrets.
        store_secrets()
        self.secrets = read_secrets()
        self.needed_keys.add(settings.WARREN_SECRET_KEYS[0])

    def add_token(self, _: int) -> None:
        self.tokens.append(create_token("root"))
        self.valid.add(self.tokens[-1])

    def revoke_token(self, number: int) -> None:
        token = self.tokens[number % len(self.tokens)]
        if token not in self.revoked:
            run("token", "revoke", token)
            self.valid.discard(token)
            self.revoked.add(token)
        else:
            with pytest.raises(CommandError, match="No token matches"):
                run("token", "revoke", token)

    @invariant()
    def every_secret_is_readable(self) -> None:
        assert read_secrets() == self.secrets

    @invariant()
    def exactly_the_valid_tokens_work(self) -> None:
        assert set(filter(is_accepted, self.tokens)) == self.valid

    @invariant()
    def no_audit_entry_is_lost_or_renumbered(self) -> None:
        previous, self.entries = self.entries, set(AuditEntry.objects.values_list("id", "at", "action"))
        assert previous <= self.entries


@pytest.fixture(autouse=True)
def _build_models_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """A run never changes its schema, and building the models takes a third of each backup."""
    monkeypatch.setattr(
        backup_rows, "get_models_from_applied_migrations", cache(backup_rows.get_models_from_applied_migrations)
    )


@pytest.mark.parametrize("seed", choose_size([1], full=[1, 2, 3]))
def test_recovery_is_safe_in_any_order(empty_file: Path, seed: int) -> None:
    totals: Counter[str] = Counter()
    options = hypothesis.settings(
        max_examples=RUNS,
        stateful_step_count=STEPS,
        deadline=None,
        database=None,
        phases=[hypothesis.Phase.generate],
        report_multiple_bugs=False,
        suppress_health_check=list(hypothesis.HealthCheck),
    )
    run_state_machine_as_test(hypothesis.seed(seed)(lambda: Recovery(empty_file, seed, totals)), settings=options)
    print(dict(totals))  # noqa: T201 - `pytest -rP` shows the counts
    assert {*ACTIONS, "refused starts", "refused restores"} <= set(totals)
