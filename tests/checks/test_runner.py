"""The stage runner, with real commands in a real git repository."""

import os
import signal
import subprocess
import sys
from dataclasses import replace

import pytest

from tests.checks.__main__ import main
from tests.checks.results import Result, find_commit, measure_total_time
from tests.checks.stages import ROOT, SUITES, Stage
from tests.support.installs.downloads import UNAVAILABLE
from tests.support.rabbitmq.versions import VERSIONS

pytestmark = pytest.mark.gate


def commit(checkout):
    identity = ("-c", "user.name=Test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false")
    subprocess.run(["git", *identity, "commit", "--quiet", "--allow-empty", "-m", "Test"], cwd=checkout, check=True)


@pytest.fixture
def checkout(tmp_path):
    folder = tmp_path / "my checkout"
    subprocess.run(["git", "init", "--quiet", folder], check=True)
    (folder / ".git/info/exclude").write_text("var/")
    commit(folder)
    return folder


@pytest.fixture
def check(checkout, capfd, monkeypatch):
    """Run stages, and return the exit status and the table's lines."""
    for name in [name for name in os.environ if name.startswith("WARREN_TEST_")]:
        monkeypatch.delenv(name)

    def run(stages, *arguments, suite="release"):
        status = main([suite, *arguments], {suite: stages}, checkout)
        table = capfd.readouterr().out.rpartition("=== Summary\n")[2]
        return status, [" ".join(line.split()) for line in table.splitlines()]

    return run


def make_stage(folder, name, statement):
    file = folder / f"test_{name}.py"
    file.write_text(f"import pytest\ndef test_it():\n    {statement}\n")
    (folder / "pytest.ini").touch()
    command = (sys.executable, "-m", "pytest", "-p", "tests.support.installs.unavailable", str(file))
    return Stage(name, name, command, (), {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTHONPATH": str(ROOT)})


def make_script(name, script="true", *, runs_alone=True):
    return Stage(
        name, "", ("sh", "-c", f"echo {name} >> var/started; {script}"), runs_alone=runs_alone, has_tests=False
    )


def list_started(checkout):
    return (checkout / "var/started").read_text().split()


def test_table_has_every_stage_and_the_commit(tmp_path, checkout, check):
    missing = "from tests.support.installs.downloads import run_installer; run_installer('no-such-tool')"
    status, table = check(
        [
            make_stage(tmp_path, "first", "assert False"),
            make_stage(tmp_path, "second", "assert True"),
            make_stage(tmp_path, "skipped", "pytest.skip()"),
            make_stage(tmp_path, "partial", f"{missing}\ndef test_other(): assert True"),
            Stage("broken", "", (str(tmp_path / "missing"),)),
        ]
    )
    assert status == 1
    assert table[0].startswith("first FAILED")
    assert table[1] == "test_first test_it"
    assert table[2].startswith("second passed")
    assert table[3].startswith("skipped NOT RUN")
    assert table[4].startswith("partial INCOMPLETE")
    assert table[5] == f"{UNAVAILABLE}no-such-tool is not installed."
    assert table[6].startswith("broken NOT RUN")
    assert table[8] == f"Commit: {find_commit(checkout)}"
    assert table[-1] == "Total: 2 passed, 1 failed, 2 skipped"


def test_unavailable_version_fails_the_run(tmp_path, check, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setattr("shutil.which", lambda _: None)
    status, table = check([replace(make_script("old"), versions=("3.6",))])
    assert status == 1
    assert table[:2] == ["old NOT RUN 0:00", "RabbitMQ 3.6 is not available: micromamba is not installed."]


def test_interrupted_check_resumes(checkout, check, request):
    previous = signal.signal(signal.SIGUSR1, signal.default_int_handler)
    request.addfinalizer(lambda: signal.signal(signal.SIGUSR1, previous))
    interrupt = "[ -e var/again ] || { touch var/again; sleep 1; kill -USR1 $PPID; exec sleep 600; }"
    stages = [make_script("a"), make_script("b", interrupt), make_script("c")]
    status, table = check(stages)
    assert (status, table[1:3]) == (1, ["b NOT RUN 0:00", "c NOT RUN 0:00"])

    status, table = check(stages)
    assert (status, [line.split()[1] for line in table[:3]]) == (0, ["passed"] * 3)
    assert list_started(checkout) == ["a", "b", "b", "c"]


def test_failed_stage_runs_again_only_if_named_and_stays_visible(checkout, check):
    stages = [make_script("flaky", "[ -e var/again ] || { touch var/again; false; }")]
    assert [check(stages)[0], check(stages)[0], check(stages, "flaky")[0]] == [1, 1, 0]
    assert check(stages)[1][1] == "Earlier failures on this commit: 1"
    assert len(list_started(checkout)) == 2


def test_result_counts_only_for_its_own_commit(checkout, check):
    stages = [make_script("a")]
    check(stages)
    commit(checkout)
    check(stages)
    (checkout / "new.py").touch()
    check(stages)
    assert "Commit: uncommitted" in check(stages)[1]
    assert len(list_started(checkout)) == 4


def test_edit_during_a_check_stops_it(check):
    status, table = check([make_script("a", "touch new.py"), make_script("b")])
    assert (status, table[:2]) == (1, ["a NOT RUN 0:00", "b NOT RUN 0:00"])


def test_unfinished_attempt_replaces_an_earlier_pass(check):
    assert check([make_script("a")])[0] == 0
    assert check([make_script("a", "touch new.py")], "a")[0] == 1


def test_run_with_fewer_seeds_does_not_count_for_the_commit(checkout, check, monkeypatch):
    monkeypatch.setenv("WARREN_TEST_SEEDS", "7")
    check([make_script("a")])
    monkeypatch.delenv("WARREN_TEST_SEEDS")
    check([make_script("a")])
    assert list_started(checkout) == ["a", "a"]


def test_gate_always_runs(checkout, check):
    for _ in range(2):
        check([make_script("a")], suite="gate")
    assert list_started(checkout) == ["a", "a"]


def test_stages_overlap(tmp_path, check):
    os.mkfifo(pipe := tmp_path / "pipe")
    scripts = {"reader": f"grep hello {pipe}", "writer": f"echo hello > {pipe}"}
    assert check([make_script(name, script, runs_alone=False) for name, script in scripts.items()])[0] == 0


def test_total_time_counts_neither_overlaps_nor_pauses():
    times = [(100, 50), (110, 10), (140, 20), (1000, 5), (0, 0)]
    assert measure_total_time([Result("", started_at=start, seconds=seconds) for start, seconds in times]) == 65


def test_unknown_stage_is_refused_with_the_valid_names(capsys):
    with pytest.raises(SystemExit, match="2"):
        main(["release", "unattended"])
    first, *_, last = capsys.readouterr().err.splitlines()
    assert first.startswith("Unknown release stage: unattended.")
    assert last.startswith("  soak: ")
    assert "unattended" in last


def test_stages_name_only_existing_paths():
    parts = {part for stages in SUITES.values() for stage in stages for part in stage.command}
    assert [part for part in parts if part.startswith("tests/") and not (ROOT / part.split("::")[0]).exists()] == []


def test_release_check_covers_every_version():
    assert {version for stage in SUITES["release"] for version in stage.versions} == set(VERSIONS)
