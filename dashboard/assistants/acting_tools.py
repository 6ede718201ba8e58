"""The tools that change something: only with a token that allows it, and each says first what it would do.

That preview has a code (`dashboard.confirmations`). The code works once, and covers no more than the preview showed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from django.urls import reverse

from brokers.jobs.services import JobError
from brokers.messages.replay.spec import ChosenLetters
from brokers.messages.unacked import describe_held
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActRefusedError
from dashboard.accounts.guards import RefusedError
from dashboard.acting import operations, replays
from dashboard.acting.failures import explain
from dashboard.acting.replay_confirmation import preview_replay
from dashboard.acting.replay_request import ReplayRequest
from dashboard.assistants.caller import CALLER, Caller, NoAnswerError, as_data
from dashboard.confirmations.contract import ConfirmationRequiredError, Consent, issue_token
from dashboard.confirmations.preview import describe_messages

_SWITCHED_OFF = (
    "This token is read-only for AI assistants. To allow replays and purges, the user can create a token under "
    "API tokens in the account menu, or run `warren mcp --may-act`."
)


def purge_queue(broker: str, vhost: str, queue: str, confirm: str = "") -> str:
    """Permanently delete all ready messages in a queue.

    Call this tool without `confirm` first: it deletes nothing and returns the message count and a code. Ask the user,
    and repeat the call with that code only if they agree.
    """
    asker, row = _acting(broker, vhost)
    with _refusals(asker, row):
        purge, values = OPERATIONS["queue.purge"], {"vhost": vhost, "name": queue}
        if not confirm:
            preview = operations.preview(asker.actor, row, purge, values)
            ask = f"Ask your user. To delete them, repeat the call with confirm={issue_token(asker.actor, preview)}."
            return as_data([f"Nothing was deleted yet from {queue}. {preview.summary}", *preview.notes, ask])
        done = operations.run(asker.actor, row, purge, values, Consent(confirm))
    return as_data([done.sentence])


def replay_messages(broker: str, vhost: str, queue: str, group: str = "", confirm: str = "") -> str:
    """Replay dead-lettered messages to their source queues: all messages, or one `group` from `failed_messages`.

    Call this tool without `confirm` first: it sends nothing and returns a preview and a code. Ask the user, and repeat
    the call with that code only if they agree.
    """
    asker, row = _acting(broker, vhost)
    chosen = ChosenLetters(groups=(group,)) if group else ChosenLetters()
    request = ReplayRequest(vhost, queue, to_own_queue=True, select=chosen)
    with _refusals(asker, row):
        if not confirm:
            trial = replays.try_out(asker.actor, row, request)
            lines = [
                f"Nothing was sent yet. Messages read: {trial.examined} of {trial.total}. Selected: {trial.chosen}."
            ]
            lines += [trial.why, describe_held(trial.held_by_consumers), trial.lost_if_rejected, *trial.full]
            lines += [
                f"- {part.count} would go to {', '.join(part.queues) or 'no queue (they stay in the source)'}"
                for part in trial.go
            ]
            lines += [f"- {part.count} would stay: {part.reason}" for part in trial.stay]
            preview = preview_replay(row, request, trial)
            lines.append(f"At most {describe_messages(preview.losses[0].messages)} will be sent.")
            lines.append(
                f"Ask your user. To send them, repeat the call with confirm={issue_token(asker.actor, preview)}."
            )
            return as_data(lines)
        job = replays.replay(asker.actor, row, request, consent=Consent(confirm))
    return as_data([f"Replay {job.pk} started.", asker.link(reverse("pages:replay", args=[job.pk]))])


ACTING: Final[tuple[Callable[..., str], ...]] = (purge_queue, replay_messages)


def _acting(broker: str, vhost: str) -> tuple[Caller, Broker]:
    """Return who asks, and a broker on which they see the vhost. Raises NoAnswerError, also without the switch."""
    asker = CALLER.get()
    if not asker.may_act:
        raise NoAnswerError(_SWITCHED_OFF)
    return asker, asker.broker_with(broker, vhost)


@contextmanager
def _refusals(asker: Caller, broker: Broker) -> Iterator[None]:
    """Turn what keeps an act from being done into an answer that the assistant reads."""
    try:
        yield
    except ConfirmationRequiredError as error:
        raise NoAnswerError(f"{error} Call without `confirm` to get a new code.") from error
    except (ActRefusedError, RefusedError) as error:
        raise NoAnswerError(str(error)) from error
    except JobError as error:
        raise NoAnswerError(error.sentence) from error
    except BrokerError as error:
        raise NoAnswerError(explain(asker.rights, broker, error)) from error
