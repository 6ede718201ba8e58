"""Runs `warren access` on a broker that other tests share."""

import pytest
from django.core.management import CommandError, call_command

from brokers.access.access_file.difference import _ADMINISTRATOR, compare_access
from brokers.access.access_file.document import AccessFile, dump_access_file, read_access_file
from tests.access.edits.conftest import any_place, place

__all__ = ["any_place", "place"]


@pytest.fixture(autouse=True)
def _ignore_administrators_of_other_tests(request, monkeypatch):
    def compare(*arguments, **options):
        difference = compare_access(*arguments, **options)
        difference.skipped = [
            (change, reason)
            for change, reason in difference.skipped
            if reason != _ADMINISTRATOR or any(mark in change.key.user for mark in marks)
        ]
        return difference

    marks = [request.getfixturevalue(name).mark for name in ("place", "any_place") if name in request.fixturenames]
    monkeypatch.setattr("dashboard.access.actions.access_file.compare_access", compare)


@pytest.fixture
def access(capsys):
    """Run a subcommand. Returns the exit status, standard output and standard error."""

    def run(*arguments):
        status, error = 0, ""
        try:
            call_command("access", *map(str, arguments))
        except SystemExit as ended:
            status = ended.code
        except CommandError as failed:
            status, error = failed.returncode, str(failed)
        output, notes = capsys.readouterr()
        return status, output, notes + error

    return run


def export_own_part(access, place):
    """Export the broker, and leave out the users and vhosts of other tests."""
    status, text, notes = access("export", place.broker.name)
    assert status == 0, notes
    file = read_access_file(text.encode())
    records = {key: value for key, value in file.records.items() if place.mark in (key.vhost or key.user)}
    return dump_access_file(AccessFile(records, file.passwordless))
