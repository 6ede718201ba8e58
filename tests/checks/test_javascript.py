"""ESLint on every JavaScript file, so that a new one needs no registration."""

import subprocess

import pytest

from tests.checks.stages import ROOT
from tests.support.installs.npm import install_npm_packages

pytestmark = pytest.mark.gate

FOLDER = ROOT / "tests/checks/eslint"


def run_eslint(*arguments, source=None):
    install_npm_packages(FOLDER)
    command = [FOLDER / "node_modules/.bin/eslint", "--config", FOLDER / "config.js", "--max-warnings=0", *arguments]
    return subprocess.run(command, cwd=ROOT, input=source, capture_output=True, text=True, check=False)


def test_javascript_passes_eslint():
    result = run_eslint(".")
    assert result.returncode == 0, result.stdout + result.stderr


def test_error_in_a_new_file_is_reported():
    result = run_eslint("--stdin", "--stdin-filename=static/js/new/page.js", source="document.title = titel;")
    assert result.returncode == 1
    assert "'titel' is not defined" in result.stdout
