"""Warren and its Makefile use nothing that macOS lacks. No test runs on macOS itself."""

import os
import re
import resource
import subprocess

import pytest

from dashboard.core.config.data_folder import BASE_DIR
from dashboard.core.config.open_files import raise_open_file_limit
from dashboard.install.supervisor.portability import does_process_exist

LINUX_ONLY = (
    *('"/proc', '"/sys/', "/dev/shm", "libc.so", "pidfd", "prctl", "select.epoll", "POLLRDHUP", "os.sched_"),
    *("os.pipe2", "os.eventfd", "os.memfd", "os.fdatasync", "os.posix_f", "os.waitid", "O_TMPFILE", "sigtimedwait"),
    *("socket.TCP_KEEPIDLE", "socket.TCP_USER_TIMEOUT", "socket.TCP_INFO", "SO_PEERCRED", "CLOCK_BOOTTIME"),
)
GNU_ONLY = re.compile(
    r"\.SHELLFLAGS|\.ONESHELL|^\w+ *(!=|::=)|(?<!,)--output-sync|mapfile|readarray|declare -A|&>>|\|&|(,,|\^\^)\}"
    r"|sed -i|readlink -f|stat -c|date -d|grep -\w*P|nproc|sha256sum",
    re.MULTILINE,
)


def test_linux_only_calls_are_confined_to_one_module():
    sources = {file: file.read_text() for top in ("brokers", "dashboard") for file in (BASE_DIR / top).rglob("*.py")}
    found = [(file.name, call) for file, text in sources.items() for call in LINUX_ONLY if call in text]
    assert found == [("portability.py", '"/proc'), ("portability.py", "prctl")]


@pytest.mark.parametrize("file", [BASE_DIR / "Makefile", *sorted(BASE_DIR.glob(".ci/*"))], ids=lambda file: file.name)
def test_scripts_need_no_recent_gnu_tools(file):
    assert not GNU_ONLY.search(file.read_text())


def test_only_running_processes_exist():
    with subprocess.Popen(["true"]) as exited:
        exited.wait()
    assert does_process_exist(os.getpid())
    assert not any(map(does_process_exist, (exited.pid, 0, 2**70)))


def test_open_file_limit_falls_back_to_what_macos_allows(monkeypatch):
    limits = [(256, resource.RLIM_INFINITY)]

    def set_limit(_resource, limit):
        if limit[0] > 10_240:
            raise ValueError("current limit exceeds maximum limit")
        limits.append(limit)

    monkeypatch.setattr(resource, "getrlimit", lambda _resource: limits[-1])
    monkeypatch.setattr(resource, "setrlimit", set_limit)
    raise_open_file_limit()
    assert limits[-1][0] == 10_240
