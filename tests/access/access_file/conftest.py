"""Runs `warren access` on a broker that other tests share."""

import pytest
from django.core.management import CommandError, call_command

from brokers.access.access_file.document import AccessFile, dump_access_file, read_access_file
from tests.access.edits.conftest import any_place, place

__all__ = ["any_place", "place"]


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
