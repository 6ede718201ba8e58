"""Raises the limit on open files.

Each live page keeps a socket open, and systemd's default soft limit is only 1,024.
"""

import resource

_WANTED = 65_536
# macOS reports no hard limit, but can refuse more than this.
_MACOS_OPEN_MAX = 10_240


def raise_open_file_limit() -> None:
    """Raise this process's soft limit on open files, without exceeding the hard limit."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    allowed = _WANTED if hard == resource.RLIM_INFINITY else min(_WANTED, hard)
    if soft != resource.RLIM_INFINITY and soft < allowed:
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (allowed, hard))
        except ValueError:
            resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, min(allowed, _MACOS_OPEN_MAX)), hard))
