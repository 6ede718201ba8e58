"""`manage.py access apply`: edits of access from a file."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from django.core.management.base import BaseCommand, CommandError

from brokers.access.models import PlanState
from brokers.access.plans.edits import Edit, EditError, edits_of
from brokers.access.plans.making import preview_in
from brokers.texts import encoding_of
from dashboard.accounts.audit import ActRefusedError, by_command
from dashboard.acting.access import apply, plan_edits
from dashboard.api.access_shapes import plan_item
from dashboard.management.brokers import broker_named

_UNUSABLE = 3


def apply_file(command: BaseCommand, options: dict[str, Any]) -> None:
    """Plan the edits of a file and apply them; with `dry_run` only print the plan.

    The plan goes to stdout as JSON, new passwords with it; sentences go to stderr. Raises CommandError.
    """
    broker, edits, actor = broker_named(options["broker"]), _edits(options["plan"]), by_command()
    try:
        plan = plan_edits(actor, broker, edits)
        for warning in preview_in(plan).warnings:
            command.stderr.write(f"{warning.severity.capitalize()}: {warning.says}", str)
        passwords: dict[str, str] = {}
        if not options["dry_run"]:
            # Whoever can run commands confirmed by the file's content.
            applied = apply(actor, plan, confirmed=None, in_background=False)
            plan, passwords = applied.plan, applied.passwords
            command.stderr.write(plan.sentence, str)
    except (ActRefusedError, EditError) as error:
        raise CommandError(str(error), returncode=_UNUSABLE) from error
    command.stdout.write(plan_item(plan, passwords).model_dump_json(indent=2))
    if not options["dry_run"] and plan.state != PlanState.APPLIED:
        raise SystemExit(1)


def _edits(path: str) -> tuple[Edit, ...]:
    try:
        data = Path(path).read_bytes()
        return edits_of(json.loads(data.decode(encoding_of(data[:4]))))
    except OSError as error:
        raise CommandError(f"{path} can't be read: {error.strerror}.", returncode=_UNUSABLE) from error
    except UnicodeError as error:
        raise CommandError(f"{path} is not UTF-8. Save it as UTF-8 and try again.", returncode=_UNUSABLE) from error
    except (ValueError, RecursionError) as error:
        raise CommandError(f"{path} is not JSON: {error}.", returncode=_UNUSABLE) from error
    except EditError as error:
        raise CommandError(f"{path}: {error}", returncode=_UNUSABLE) from error
