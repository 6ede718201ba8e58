"""`make run` and `make demo` install only what they need."""

import re
import subprocess
import sys

import pytest

from dashboard.core.config.data_folder import BASE_DIR


def run(*command):
    result = subprocess.run(command, cwd=BASE_DIR, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stderr
    return result.stdout + result.stderr


def read_pins(name):
    return set(re.findall(r"^\S+==\S+", (BASE_DIR / name).read_text(), re.MULTILINE))


@pytest.mark.gate
@pytest.mark.parametrize("target", ["run", "demo"])
def test_target_installs_no_development_tools(target):
    files = set(re.findall(r"\S*requirements\S*", run("make", "--dry-run", target)))
    assert files == {"requirements.txt", ".ci/requirements-checkout.txt"}
    # Otherwise, alternating with `make test` would change versions.
    assert all(read_pins(file) < read_pins("requirements-dev.txt") for file in files)


@pytest.mark.slow
def test_install_keeps_other_packages_and_repeats_only_for_a_changed_file(tmp_path):
    venv, extra = tmp_path / "venv", tmp_path / "extra.txt"
    run(sys.executable, "-m", "venv", venv)
    run(venv / "bin/pip", "install", "iniconfig")
    extra.write_text("# first\n")
    command = ("bash", ".ci/make-venv", sys.executable, venv, "install", ".ci/requirements-checkout.txt", extra)
    assert "Installing" in run(*command)
    run(venv / "bin/python", "-c", "import iniconfig, mkdocs")
    assert run(*command) == ""
    # `make demo` first installs only some of the files.
    assert run(*command[:-1]) == ""
    extra.write_text("# second\n")
    assert "Installing" in run(*command)
