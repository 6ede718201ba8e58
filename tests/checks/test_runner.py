"""The stage runner, with real commands."""

import os
import sys
from dataclasses import replace

import pytest

from tests.checks.__main__ import main
from tests.checks.runner import run_stages
from tests.checks.stages import GATE, RELEASE, ROOT, Stage
from tests.support.installs.downloads import UNAVAILABLE
from tests.support.rabbitmq.versions import VERSIONS

pytestmark = pytest.mark.gate


def make_stage(folder, name, statement, versions=()):
    file = folder / f"test_{name}.py"
    file.write_text(f"import pytest\ndef test_it():\n    {statement}\n")
    (folder / "pytest.ini").touch()
    command = (sys.executable, "-m", "pytest", str(file))
    return Stage(name, name, command, versions, {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"})


def read_summary(capfd):
    return [" ".join(line.split()) for line in capfd.readouterr().out.split("=== Summary\n")[1].splitlines()]


def test_later_stages_run_after_a_failure(tmp_path, capfd):
    stages = [make_stage(tmp_path, "first", "assert False"), make_stage(tmp_path, "second", "assert True")]
    assert not run_stages(stages, tmp_path / "report folder")
    summary = read_summary(capfd)
    assert summary[0].startswith("first FAILED")
    assert summary[1] == "test_first test_it"
    assert summary[2].startswith("second passed")
    assert summary[-1] == "Total: 1 passed, 1 failed, 0 skipped"


@pytest.mark.parametrize(("statement", "passes"), [("assert True", True), ("pytest.skip()", False)])
def test_stage_passes_only_if_a_test_ran(tmp_path, statement, passes):
    assert run_stages([make_stage(tmp_path, "only", statement)], tmp_path) is passes


def test_unavailable_version_is_listed_and_fails_the_run(tmp_path, capfd, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setenv("PATH", str(tmp_path))
    assert not run_stages([make_stage(tmp_path, "old", "assert True", ("3.6",))], tmp_path)
    summary = read_summary(capfd)
    assert summary[0].startswith("old NOT RUN")
    assert summary[1:4] == ["RabbitMQ tested: none", "RabbitMQ not available: 3.6", "3.6: micromamba is not installed."]


def test_missing_programs_are_reported(tmp_path, capfd):
    partial = make_stage(tmp_path, "partial", f"pytest.skip('{UNAVAILABLE}nginx')\ndef test_other(): assert True")
    assert not run_stages([Stage("broken", "", (str(tmp_path / "missing"),)), partial], tmp_path)
    summary = read_summary(capfd)
    assert summary[0].startswith("broken FAILED")
    assert summary[2].startswith("partial INCOMPLETE")
    assert summary[3] == "Not available: nginx"


def test_missing_program_is_a_skip_for_pytest_but_fails_the_stage(tmp_path, capfd):
    statement = "from tests.support.installs.downloads import run_installer; run_installer('no-such-tool')"
    stage = make_stage(tmp_path, "partial", f"{statement}\ndef test_other(): assert True")
    assert not run_stages(
        [replace(stage, command=(*stage.command, "-p", "tests.support.installs.unavailable"))], tmp_path
    )
    output = capfd.readouterr().out
    assert "1 skipped: no-such-tool is not installed." in output
    assert "partial: INCOMPLETE" in output


def test_concurrent_stages_overlap_and_report_their_own_results(tmp_path, capfd):
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    scripts = {"reader": f"cat {pipe}; exit 1", "writer": f"echo hello > {pipe}"}
    stages = [
        Stage(name, "", ("timeout", "30", "sh", "-c", script), concurrent=True, has_tests=False)
        for name, script in scripts.items()
    ]
    assert not run_stages(stages, tmp_path)
    output = capfd.readouterr().out
    assert "=== reader: output\nhello\n" in output
    assert "reader: FAILED" in output
    assert "writer: passed" in output


def test_unknown_stage_is_refused_with_the_valid_names(capsys):
    with pytest.raises(SystemExit, match="2"):
        main(["release", "mesages"])
    assert "Unknown stage: mesages. Choose from: messages," in capsys.readouterr().err


def test_stages_name_only_existing_paths():
    paths = {part.split("::")[0] for stage in (*GATE, *RELEASE) for part in stage.command if part.startswith("tests/")}
    assert [path for path in paths if not (ROOT / path).exists()] == []


def test_release_check_covers_every_version():
    assert {version for stage in RELEASE for version in stage.versions} == set(VERSIONS)
