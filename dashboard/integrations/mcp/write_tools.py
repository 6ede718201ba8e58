"""MCP tools that modify a broker. They require an API token that allows changes.

Each tool is called twice. The first call returns a preview and a single-use confirmation code (see
`dashboard.common.confirmations`). The second call passes that code, and can't affect more messages than the preview
showed.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from django.urls import reverse

from brokers.core.units.plurals import format_message_count
from brokers.jobs.services import JobError
from brokers.messages.reading.queues.unacked import describe_unacked_messages
from brokers.messages.sending.preparing.dry_run_report import DryRun
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError
from dashboard.accounts.guards import RefusedError
from dashboard.common.confirmations.contract import ConfirmationRequiredError, Consent, issue_confirmation_token
from dashboard.common.failures import explain_broker_error
from dashboard.integrations.mcp.caller import CALLER, Caller, ToolCallError, mark_as_untrusted
from dashboard.messages.actions import replays
from dashboard.messages.actions.replay_authorization import authorize_replay
from dashboard.messages.actions.replay_confirmation import preview_replay
from dashboard.messages.actions.replay_request import DEFAULTS, HeaderChoice
from dashboard.messages.api.new_replay import parse_replay_fields
from dashboard.messages.queries.collected import describe_omitted_by_replay
from dashboard.operations.actions import operations

_SWITCHED_OFF = (
    "This token is read-only for AI assistants. To allow replays and purges, the user can create a token under "
    "API tokens in the account menu, or run `warren mcp --may-act`."
)


def purge_queue(broker: str, vhost: str, queue: str, confirm: str = "") -> str:
    """Permanently delete all ready messages in a queue.

    Call this tool without `confirm` first: it deletes nothing and returns the message count and a code. Ask the user,
    and repeat the call with that code only if they agree.
    """
    asker, row = _authorize_write(broker, vhost)
    with _convert_to_tool_call_error(asker, row):
        purge, values = OPERATIONS["queue.purge"], {"vhost": vhost, "name": queue}
        if not confirm:
            preview = operations.preview_operation(asker.actor, row, purge, values)
            ask = (
                "Ask your user. "
                f"To delete them, repeat the call with confirm={issue_confirmation_token(asker.actor, preview)}."
            )
            summary = f"Nothing was deleted yet from {queue}. {preview.summary} {preview.owner_note}".strip()
            return mark_as_untrusted([summary, *preview.notes, ask])
        done = operations.run(asker.actor, row, purge, values, Consent(confirm))
    return mark_as_untrusted([done.detail])


def replay_messages(
    broker: str,
    vhost: str,
    queue: str,
    group: str = "",
    confirm: str = "",
    *,
    from_archive: bool | None = None,
    keep_routing_key: bool = DEFAULTS.target.keep_routing_key,
    pause_on_failures: bool = DEFAULTS.pause_on_failures,
    max_backlog: int | None = DEFAULTS.max_backlog,
    allow_policy: bool = DEFAULTS.allow_policy,
    header_edits: dict[str, HeaderChoice] | None = None,
    doesnt_retry: list[str] | None = None,
) -> str:
    """Replay a dead-letter queue's messages to the queues that dead-lettered them.

    To replay only one failure group, set `group` to a group key returned by the `failed_messages` tool.
    `from_archive` replays the queue's archived messages, which is the default if Warren collects the queue.

    `header_edits` maps header names to "reset" (to 0), "remove", or "keep" (ignore the queue's saved edit).
    `doesnt_retry` lists the queues whose consumers don't retry through the exchange that they received. Set it only if
    the user says so. The other options protect the application. Turn them off only if the user asks for that.

    Call this tool without `confirm` first: it sends nothing and returns a preview and a code. Ask the user, and repeat
    the call with that code only if they agree.
    """
    asker, row = _authorize_write(broker, vhost)
    with _convert_to_tool_call_error(asker, row):
        request = parse_replay_fields(
            asker.rights,
            broker_id=row.pk,
            vhost=vhost,
            queue=queue,
            inbox=from_archive,
            filters={"groups": [group]} if group else None,
            allow_policy=allow_policy,
            keep_routing_key=keep_routing_key,
            pause_on_failures=pause_on_failures,
            max_backlog=max_backlog,
            doesnt_retry=doesnt_retry or [],
            header_edits=header_edits or {},
        )
        access = authorize_replay(asker.actor, request, "start" if confirm else "dry_run")
        if not confirm:
            trial = replays.simulate_replay(access, request)
            lines = [
                f"Nothing was sent yet. Messages read: {trial.examined} of {trial.total}. Selected: {trial.chosen}."
            ]
            lines += [
                trial.why,
                "For a preview, repeat the call with allow_policy=true." if trial.needs_policy else "",
                describe_unacked_messages(trial.held_by_consumers),
                trial.lost_if_rejected,
                *trial.full,
                *trial.warnings,
                describe_omitted_by_replay(row.pk, request.spec),
            ]
            lines += [
                f"- {part.count} would go to {', '.join(part.queues) or 'no queue (they stay in the source)'}"
                for part in trial.go
            ]
            lines += [f"- {part.count} would stay: {part.reason}" for part in trial.stay]
            lines += _describe_message_changes(trial)
            if trial.examined >= trial.total and not trial.go and not trial.why:
                return mark_as_untrusted([*lines, "This replay would send no messages."])
            preview = preview_replay(request, trial)
            lines.append(preview.undo)
            lines.append(
                f"At most {format_message_count(preview.losses[0].messages)} will be sent. {preview.warning}".strip()
            )
            lines.append(
                "Ask your user. "
                f"To send them, repeat the call with confirm={issue_confirmation_token(asker.actor, preview)}."
            )
            return mark_as_untrusted(lines)
        job = replays.start_audited_replay(access, request, consent=Consent(confirm))
    return mark_as_untrusted([f"Replay {job.pk} started.", asker.build_url(reverse("pages:replay", args=[job.pk]))])


def _describe_message_changes(report: DryRun) -> Iterator[str]:
    for change in report.changes:
        if change.part == "routing_key":
            yield f"- {change.count} would get a different routing key. See `keep_routing_key`."
    for header in report.kept_headers:
        if header.is_retry_counter:
            yield f"- {header.count} would keep the likely retry counter {header.name}. See `header_edits`."
    for exchange in report.replay_exchanges:
        yield f"- Warren would declare the exchange {exchange} if it is missing."


ACTING: Final[tuple[Callable[..., str], ...]] = (purge_queue, replay_messages)


def _authorize_write(broker: str, vhost: str) -> tuple[Caller, Broker]:
    """Raises ToolCallError if the token doesn't allow changes or the user can't see the vhost."""
    asker = CALLER.get()
    if not asker.may_act:
        raise ToolCallError(_SWITCHED_OFF)
    return asker, asker.get_broker_if_vhost_is_visible(broker, vhost)


@contextmanager
def _convert_to_tool_call_error(asker: Caller, broker: Broker) -> Iterator[None]:
    """Re-raise errors from a refused or failed action as ToolCallError, so that the assistant sees them."""
    try:
        yield
    except ConfirmationRequiredError as error:
        raise ToolCallError(f"{error} Call without `confirm` to get a new code.") from error
    except (ActionRefusedError, RefusedError) as error:
        raise ToolCallError(str(error)) from error
    except JobError as error:
        raise ToolCallError(error.detail) from error
    except BrokerError as error:
        raise ToolCallError(explain_broker_error(asker.rights, broker, error)) from error
