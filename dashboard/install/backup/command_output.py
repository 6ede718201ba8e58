"""Error handling and output shared by the `backup`, `restore` and `move-to` commands."""

import signal
from collections.abc import Iterator, Mapping
from contextlib import contextmanager

from django.core.management.base import CommandError
from django.db import DatabaseError

from brokers.core.units.plurals import format_count_with_noun
from brokers.messages.errors import ArchiveUnreadableError
from dashboard.core.config.keys.fingerprints import describe_keys, list_own_fingerprints
from dashboard.core.config.keys.required import WrongKeysError
from dashboard.install.backup.archived_messages import KeptMessages
from dashboard.install.backup.contents import BackupError
from dashboard.install.backup.replacement import Replacement
from dashboard.install.message_loss import UnconfirmedLossError
from dashboard.install.supervisor.start_checks import CannotStartError
from dashboard.integrations.cli.output import escape_multiline_text


@contextmanager
def convert_to_command_error(what: str) -> Iterator[None]:
    """Convert errors and interruptions inside the `with` block to CommandError.

    `what` is a prefix for the error message, such as "The backup was not written". This context manager undoes nothing,
    so the block must roll back its own work when it fails.
    """
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        yield
    except (BackupError, CannotStartError, WrongKeysError, UnconfirmedLossError) as error:
        raise CommandError(escape_multiline_text(str(error))) from error
    except ArchiveUnreadableError as error:
        raise CommandError(escape_multiline_text(f"{what}. {error}")) from error
    except KeyboardInterrupt:
        raise CommandError(f"{what}: the command was interrupted.") from None
    except DatabaseError as error:
        lines = str(error).strip().splitlines() or [type(error).__name__]
        raise CommandError(f"{what}: {lines[0]}.") from error
    except OSError as error:
        where = f" ({error.filename})" if error.filename else ""
        raise CommandError(f"{what}: {error.strerror or error}{where}.") from error


def format_row_counts(counts: Mapping[str, int]) -> str:
    """Return one line with the row count of each non-empty table, followed by the total."""
    width = max((len(name) for name in counts), default=0)
    lines = [f"  {name:<{width}} {count:>12,}" for name, count in sorted(counts.items()) if count]
    return "\n".join([*lines, f"  {'all rows':<{width}} {sum(counts.values()):>12,}"])


def describe_replacement(done: Replacement, *, list_returned: bool = True) -> str:
    """Describe the copied rows, what was kept from the replaced database, and how access changed."""
    lines, access = [format_row_counts(done.counts)], done.access
    if done.kept.count or done.kept.undo_copies:
        lines.append(_describe_kept_messages(done.kept))
    if count := done.kept.handled:
        lines.append(f"Archived messages that the newer data shows as replayed, put back or deleted: {count:,}.")
    if count := done.kept_audit_entries:
        lines.append(
            f"Kept {count:,} audit {'entry' if count == 1 else 'entries'} that only the replaced database had."
        )
    for title, items in (
        ("Not followed until an administrator confirms them again", done.stopped_queues),
        ("Still revoked", access.still_revoked),
        ("Access that only the replaced database had, now removed", access.removed),
        ("Kept as administrators, because no other one could sign in", access.kept_administrators),
        ("Access that returns (revoke what is no longer wanted)", access.returned if list_returned else []),
    ):
        if items:
            lines += [f"{title}:", *(f"  {item}" for item in items)]
    if not access.has_administrator:
        lines.append("No administrator can sign in with a password. Run `user add NAME --role administrator`.")
    lines += done.discarded
    if old := done.keys - {list_own_fingerprints()[0]}:
        lines.append(f"The data needs {describe_keys(old)}. Run `rotate_keys` before you remove an old key.")
    return escape_multiline_text("\n".join(lines))


def _describe_kept_messages(kept: KeptMessages) -> str:
    text = f"Kept {format_count_with_noun(kept.count, 'archived message')} that only the replaced database had."
    if kept.undo_copies:
        text += f" Undo copies kept: {kept.undo_copies:,}."
    if kept.brokers:
        text += f" Their brokers were also kept, paused and without history or grants: {', '.join(kept.brokers)}."
    return text
