"""Lists the processes that a test started, and checks whether they have exited."""

import psutil


def list_process_tree(pid: int) -> list[psutil.Process]:
    """Return a process and all of its current descendants."""
    root = psutil.Process(pid)
    return [root, *root.children(recursive=True)]


def is_process_alive(process: psutil.Process) -> bool:
    """Return whether a process is running. Zombies and reused PIDs don't count."""
    try:
        return process.is_running() and process.status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False
