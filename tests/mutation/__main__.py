"""Runs mutmut on a copy of one area, in a seeded random order, until the time is up."""

# ruff: noqa: T201
import argparse
import json
import os
import random
import shutil
import sys
import time
import tomllib
from collections import Counter
from fnmatch import fnmatch
from pathlib import Path
from types import ModuleType

ROOT = Path(__file__).resolve().parents[2]
AREAS = tomllib.loads(Path(__file__).with_name("areas.toml").read_text())
SOURCES = ["brokers", "dashboard", "static", "templates", "tests"]
FILES = ["manage.py", "requirements.txt"]
# Naming the plugins saves a search of all installed packages for every mutant.
PLUGINS = [
    "_hypothesis_pytestplugin",
    "pytest_asyncio.plugin",
    "pytest_django.plugin",
    "pytest_timeout",
    "xdist.plugin",
    "tests.mutation.plugin",
]
CPU_LIMIT_S = 120
# Only a failed test is a kill. Timeouts and crashes are inconclusive.
VERDICTS = {0: "survived", 1: "killed", 33: "not covered"}


def copy_project(folder: Path, modules: list[str], tests: list[str]) -> None:
    for name in SOURCES:
        shutil.copytree(ROOT / name, folder / name, dirs_exist_ok=True)
    for name in FILES:
        shutil.copy(ROOT / name, folder)
    options = {
        "source_paths": modules,
        "also_copy": [*SOURCES, *FILES],
        "pytest_add_cli_args": ["-m", "not slow", "--disable-plugin-autoload", *(f"-p{name}" for name in PLUGINS)],
        "pytest_add_cli_args_test_selection": tests,
        "timeout_constant": 3,
        "timeout_multiplier": 3,
        "track_dependencies": False,
        "use_git_change_detection": False,
    }
    table = "".join(f"{key} = {json.dumps(value)}\n" for key, value in options.items())
    (folder / "pyproject.toml").write_text(f"{(ROOT / 'pyproject.toml').read_text()}\n[tool.mutmut]\n{table}")


def generate_mutants(mutmut: ModuleType, patterns: list[str]) -> list[str]:
    shutil.rmtree("mutants", ignore_errors=True)
    mutmut.copy_src_dir()
    mutmut.copy_also_copy_files()
    mutmut.setup_source_paths()
    mutmut.create_mutants(1)
    # Make pytest import the tests from the copy.
    del sys.modules["tests"], sys.modules["tests.mutation"]
    mutants, _ = mutmut.collect_source_file_mutation_data(mutant_names=[])
    names = sorted(name for _, name, _ in mutants if any(fnmatch(name, f"{one}__mutmut_*") for one in patterns))
    random.Random(0).shuffle(names)
    return names


def run_mutants(mutmut: ModuleType, names: list[str], seconds: float) -> dict[str, str]:
    # The shared broker stops when the process in this file ends.
    Path("mutants/run").mkdir()
    Path("mutants/run/pid").write_text(str(os.getpid()))
    runner = mutmut.get_mutant_runner(1)
    mutmut.run_stats_collection(runner)
    runner.startup()

    def run(name: str, tests: set[str]) -> str:
        runner.submit(name, sorted(tests), CPU_LIMIT_S, mutmut.estimated_worst_case_time(name) if name else 60)
        return VERDICTS.get(runner.wait_for_result().exit_code, "inconclusive")

    verdicts, deadline = {}, time.monotonic() + seconds
    for name in names:
        if time.monotonic() > deadline:
            break
        verdicts[name] = run(name, mutmut.tests_for_mutant_names([name]))
        print(verdicts[name], name, flush=True)
    if run("", mutmut.tests_for_mutant_names(["*"])) != "survived":
        sys.exit("The unmutated code failed the tests, so these results are invalid.")
    return verdicts


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("area", choices=AREAS)
    parser.add_argument("folder", type=Path, help="for the copy and the results; reuse it to skip killed mutants")
    parser.add_argument("--seconds", type=float, default=300)
    parser.add_argument("--tests", nargs="+", help="run these tests instead of the area's")
    options = parser.parse_args()
    area = AREAS[options.area]
    copy_project(options.folder, area["modules"], options.tests or area["tests"])
    os.chdir(options.folder)
    from mutmut import __main__ as mutmut  # noqa: PLC0415 - reads the copy's configuration on import

    names = generate_mutants(mutmut, area.get("functions", ["*"]))
    results = Path(f"{options.area}.json")
    verdicts = json.loads(results.read_text()) if results.exists() else {}
    verdicts |= run_mutants(mutmut, [name for name in names if verdicts.get(name) != "killed"], options.seconds)
    results.write_text(json.dumps(verdicts, indent=2))
    print(f"{len(names)} generated, {len(verdicts)} tried: {dict(Counter(verdicts.values()))}")


if __name__ == "__main__":
    main()
