"""Command-line help lists Warren's own commands and creates no files."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from django.core.management import load_command_class

from dashboard import command_line
from dashboard.accounts.models import Role
from dashboard.core.config.data_folder import BASE_DIR
from dashboard.install.command_help import COMMANDS
from dashboard.install.supervisor.processes import list_processes
from dashboard.management.arguments import PROCESSES, ROLES
from dashboard.management.descriptions import DESCRIPTIONS


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "says"),
    [
        (["--version"], "Warren 1."),
        (["--help"], "replay dead-lettered messages"),
        (["replay", "--help"], "--to-queue"),
        (["up", "--help"], "WARREN_PORT"),
        (["migrate", "--help"], "--fake"),
        (["completion", "zsh"], "#compdef warren"),
        (["completion", "fish"], "complete -c warren"),
    ],
)
def test_help_creates_no_data_folder(tmp_path: Path, arguments: list[str], says: str) -> None:
    folder = tmp_path / "data"
    done = subprocess.run(
        [sys.executable, str(BASE_DIR / "manage.py"), *arguments],
        env={**os.environ, "WARREN_DATA_DIR": str(folder)},
        capture_output=True,
        text=True,
        check=True,
    )
    assert says in done.stdout
    assert not folder.exists()


def test_every_command_is_listed() -> None:
    files = (BASE_DIR / "dashboard" / "management" / "commands").glob("[!_]*.py")
    assert {name for names in COMMANDS.values() for name in names} == {file.stem for file in files} - {"migrate"}
    assert {name for names in COMMANDS.values() for name in names} == {*DESCRIPTIONS}


def test_help_matches_the_parser_that_runs_each_command(monkeypatch, capsys):
    monkeypatch.setenv("COLUMNS", "60")
    for name in DESCRIPTIONS:
        command = load_command_class("dashboard", name)
        assert not command.help, f"Describe {name} in DESCRIPTIONS."
        for arguments in ([name, "--help"], ["help", name]):
            monkeypatch.setattr(sys, "argv", ["/usr/bin/warren", *arguments])
            with pytest.raises(SystemExit, match="0"):
                command_line.main()
            assert capsys.readouterr().out == command.create_parser("warren", name).format_help()


def test_help_loads_neither_settings_nor_models():
    command = [sys.executable, "-v", BASE_DIR / "manage.py", "token", "create", "--help"]
    done = subprocess.run(command, capture_output=True, text=True, check=True)
    assert done.stdout.startswith("usage: manage.py token create")
    assert "import 'dashboard.command_line'" in done.stderr
    assert "import 'dashboard.settings'" not in done.stderr
    assert "import 'django.db.models'" not in done.stderr


def test_short_help_leaves_out_repair_commands_and_the_options_of_django(monkeypatch, capsys):
    for arguments, is_listed in ((["--help"], False), (["help", "--all"], True)):
        monkeypatch.setattr(sys, "argv", ["warren", *arguments])
        command_line.main()
        assert ("drop_future_history" in capsys.readouterr().out) == is_listed
    for name in DESCRIPTIONS:
        text = load_command_class("dashboard", name).create_parser("warren", name).format_help()
        assert not re.search("--settings|--pythonpath|--traceback|--verbosity|-color", text), name


def test_bash_completes_commands_options_and_choices(monkeypatch, capsys):
    monkeypatch.setattr(sys, "argv", ["warren", "completion", "bash"])
    command_line.main()
    script = capsys.readouterr().out
    for typed, expected in (
        ("ackn", "acknowledge"),
        ("replay --gr", "--group"),
        ("queues --ur", "--url"),
        ("token rev", "revoke"),
        ("problems --severity cr", "critical"),
        ("access apply prod pypro", "pyproject.toml"),
        ("rules apply pypro", "pyproject.toml"),
        ("queues --ca-file pypro", "pyproject.toml"),
    ):
        press_tab = f"COMP_WORDS=(warren {typed}); COMP_CWORD={len(typed.split())}; _shtab_warren; echo $COMPREPLY"
        done = subprocess.run(["bash"], input=f"{script}\n{press_tab}", capture_output=True, text=True, check=True)
        assert done.stdout.strip() == expected, done.stderr


def test_choices_list_every_role_and_process():
    assert list(ROLES) == Role.values
    assert list(PROCESSES) == [child.name for child in list_processes()]
