"""What the three commands say: sentences for what went wrong, and how many rows there were."""

from __future__ import annotations

import signal
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from types import FrameType

from django.core.management.base import CommandError
from django.db import DatabaseError

from dashboard.backup.archived_messages import KeptMessages
from dashboard.backup.contents import BackupError
from dashboard.supervisor.start_checks import CannotStartError


@contextmanager
def command_errors(what: str) -> Iterator[None]:
    """Run a command's work; raise CommandError with a sentence where it fails or is ended from outside.

    `what` says what was not done: `The backup was not written`. All of this work is undone where it does not end well.
    """
    signal.signal(signal.SIGTERM, _end)
    try:
        yield
    except (BackupError, CannotStartError) as error:
        raise CommandError(str(error)) from error
    except KeyboardInterrupt:
        raise CommandError(f"{what}: the command was interrupted.") from None
    except DatabaseError as error:
        lines = str(error).strip().splitlines() or [type(error).__name__]
        raise CommandError(f"{what}: {lines[0]}.") from error
    except OSError as error:
        where = f" ({error.filename})" if error.filename else ""
        raise CommandError(f"{what}: {error.strerror or error}{where}.") from error


def row_counts(counts: Mapping[str, int]) -> str:
    """Return a line for each table that has rows, with their number."""
    width = max((len(name) for name in counts), default=0)
    lines = [f"  {name:<{width}} {count:>12,}" for name, count in sorted(counts.items()) if count]
    return "\n".join([*lines, f"  {'all rows':<{width}} {sum(counts.values()):>12,}"])


def describe_kept(kept: KeptMessages) -> str:
    """Report the archived messages that survived `--replace`."""
    text = f"Kept {kept.count:,} archived message{'s' * (kept.count != 1)} that only the replaced database had."
    if kept.brokers:
        text += f" Their brokers were also kept, paused and without history or grants: {', '.join(kept.brokers)}."
    return text


def _end(_number: int, _frame: FrameType | None) -> None:
    raise KeyboardInterrupt
