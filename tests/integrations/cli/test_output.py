"""Names from a broker can't send commands to a terminal."""

import json
from argparse import Namespace
from io import StringIO
from unittest.mock import Mock

from dashboard.integrations.cli import definitions
from dashboard.management.base import WarrenCommand

NAME = "a\x1b[2J\x9b2J"
ESCAPED = "a\\u001b[2J\\u009b2J"


def test_escaping_does_not_corrupt_exported_definitions(capsys):
    document = {"queues": [{"name": NAME}]}
    client = Mock(get=Mock(return_value=document))
    definitions.run(client, Namespace(verb="export", broker="prod", backup=False, vhost="", file="-"))
    text = capsys.readouterr().out
    assert ESCAPED in text
    assert json.loads(text) == document


def test_notes_written_to_stderr_are_escaped():
    stderr = StringIO()
    WarrenCommand(stderr=stderr).write_note_to_stderr(f"{NAME}\nsecond line")
    assert stderr.getvalue() == f"{ESCAPED}\nsecond line\n"
