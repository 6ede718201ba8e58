"""The names of audited actions as pages show them. The stored names, which the API returns, never change."""

from __future__ import annotations

from typing import Final

from brokers.rabbitmq.operations.table import OPERATIONS

_LABELS: Final = {
    "access.accept_risk": "Accept permission risk",
    "access.apply": "Change permissions",
    "access.reopen_risk": "Reopen permission risk",
    "access.undo": "Undo permission change",
    "advice.dismiss": "Dismiss advice",
    "advice.show_again": "Restore advice",
    "alert.acknowledge": "Acknowledge alert",
    "alert.silence": "Add silence",
    "alert.unsilence": "End silence",
    "aliveness_test": "Run aliveness test",
    "annotation.add": "Add annotation",
    "annotation.remove": "Remove annotation",
    "backup.move": "Move database",
    "backup.restore": "Restore backup",
    "broker.drop_future_history": "Delete future-dated history",
    "broker.poll_now": "Refresh broker",
    "broker.retention": "Change history retention",
    "broker.rotate_keys": "Rotate encryption keys",
    "broker.test": "Test connection to broker",
    "channel.add": "Add notification channel",
    "channel.change": "Edit notification channel",
    "channel.delete": "Delete notification channel",
    "channel.test": "Test notification channel",
    "connection.close_of_user": "Close connections of user",
    "letters.count_as_arrived": "Mark messages as delivered",
    "letters.describe_group": "Edit failure group",
    "letters.discard": "Delete archived messages",
    "letters.dry_run": "Preview replay",
    "letters.export": "Export messages",
    "letters.look": "Peek at messages",
    "letters.put_back": "Restore archived messages",
    "letters.replay": "Replay messages",
    "letters.send_again": "Resend messages",
    "letters.set_replay_rate": "Change replay rate",
    "letters.take": "Archive messages",
    "load.run": "Run load test",
    "load.stop": "Stop load test",
    "probe.plan": "Schedule flow probe",
    "probe.run": "Run flow probe",
    "probe.unplan": "Unschedule flow probe",
    "queue.action": "Run queue action",
    "queue.all_matter": "Unmark as latest-only queue",
    "queue.newest_only": "Mark as latest-only queue",
    "rule.add": "Add alert rule",
    "rule.apply": "Apply alert rules",
    "rule.change": "Edit alert rule",
    "rule.delete": "Delete alert rule",
    "rule.off": "Disable alert rule",
    "rule.on": "Enable alert rule",
    "user.activate": "Activate member",
    "user.add": "Add member",
    "user.api_token.create": "Create API token",
    "user.api_token.revoke": "Revoke API token",
    "user.deactivate": "Deactivate member",
    "user.grant": "Grant role",
    "user.password": "Change password",
    "user.remove": "Remove member",
    "user.reset_password": "Reset password",
    "user.sign_in": "Sign in",
    "user.sign_out": "Sign out",
    "user.withdraw": "Revoke role",
} | {name: operation.title for name, operation in OPERATIONS.items()}
_ICONS: Final = {
    "access": "access",
    "alert": "alert",
    "binding": "topology",
    "broker": "broker",
    "connection": "conn",
    "definitions": "copy",
    "exchange": "exchange",
    "letters": "replay",
    "operator_policy": "filter",
    "policy": "filter",
    "queue": "queue",
    "user": "user",
}


def label_of(action: str) -> str:
    """Return "Delete queue" for `queue.delete`. An action that is not listed reads as its verb and its noun."""
    if action in _LABELS:
        return _LABELS[action]
    noun, _, verb = action.rpartition(".")
    if verb == "undo":
        return f"Undo: {label_of(noun)}"
    return f"{verb} {noun.replace('letters', 'messages')}".replace("_", " ").strip().capitalize()


def icon_of(action: str) -> str:
    """Return the name of an icon in the sprite."""
    return _ICONS.get(action.partition(".")[0], "gear")
