"""Display names for the actions in the audit log.

These are separate from the stored action names, which the API returns and which must never change.
"""

from __future__ import annotations

from typing import Final

from brokers.rabbitmq.operations.table import OPERATIONS

_LABELS: Final = {
    "access.accept_risk": "Accept permission risk",
    "access.apply": "Change permissions",
    "access.reopen_risk": "Reopen permission risk",
    "access.review_close": "Close access review",
    "access.review_decide": "Record review decision",
    "access.review_delete": "Delete access review",
    "access.review_refresh": "Refresh access review",
    "access.review_start": "Start access review",
    "access.undo": "Undo permission change",
    "advice.dismiss": "Dismiss advice",
    "advice.show_again": "Restore advice",
    "problem.acknowledge": "Acknowledge problem",
    "problem.unacknowledge": "Unacknowledge problem",
    "alert.acknowledge": "Acknowledge alert",
    "alert.silence": "Add silence",
    "alert.unsilence": "End silence",
    "aliveness_test": "Run aliveness test",
    "annotation.add": "Add note",
    "annotation.remove": "Remove note",
    "audit.resend": "Resend audit log",
    "auto_scan_rule.add": "Add automatic scan rule",
    "auto_scan_rule.delete": "Delete automatic scan rule",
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
    "letters.archive": "Archive messages",
    "decoding_rule.add": "Add decoding rule",
    "decoding_rule.delete": "Delete decoding rule",
    "failure_mapping.delete": "Delete failure mapping",
    "failure_mapping.save": "Save failure mapping",
    "letters.count_as_arrived": "Mark messages as delivered",
    "letters.delete": "Delete messages",
    "letters.describe_group": "Edit failure group",
    "letters.discard_scan": "Discard scan",
    "letters.discard": "Delete archived messages",
    "letters.dry_run": "Preview replay",
    "letters.edit": "Edit and replay message",
    "letters.export": "Export messages",
    "letters.look": "Peek at messages",
    "letters.put_back": "Restore archived messages",
    "letters.replay": "Replay messages",
    "letters.scan": "Scan messages",
    "letters.reveal": "Reveal masked data",
    "letters.send_again": "Resend messages",
    "letters.set_replay_rate": "Change replay rate",
    "letters.disable_replay_protection": "Disable replay protection",
    "letters.take": "Archive messages",
    "letters.view_scan": "View scanned messages",
    "load.run": "Run load test",
    "load.stop": "Stop load test",
    "masking_rule.add": "Add masking rule",
    "masking_rule.delete": "Delete masking rule",
    "probe.plan": "Schedule flow probe",
    "probe.run": "Run flow probe",
    "probe.unplan": "Unschedule flow probe",
    "queue.action": "Run queue action",
    "queue.all_matter": "Unmark as latest-only queue",
    "queue.dead_letter_override": "Change dead-letter detection",
    "queue.edit_owner": "Edit queue profile",
    "queue.newest_only": "Mark as latest-only queue",
    "rule.add": "Add alert rule",
    "rule.apply": "Apply alert rules",
    "rule.change": "Edit alert rule",
    "rule.delete": "Delete alert rule",
    "rule.off": "Disable alert rule",
    "rule.on": "Enable alert rule",
    "schema.delete": "Delete schema",
    "schema.save": "Upload schema",
    "team.add": "Add team",
    "team.apply": "Apply teams file",
    "team.assign": "Assign owner",
    "team.change": "Edit team",
    "team.delete": "Delete team",
    "sso.mapping.delete": "Delete group mapping",
    "sso.mapping.save": "Save group mapping",
    "usage.disable": "Disable event listener",
    "usage.enable": "Enable event listener",
    "user.accept_invitation": "Accept invitation",
    "user.invite": "Create invitation link",
    "user.link": "Link single sign-on",
    "user.sync_groups": "Apply group mappings",
    "user.activate": "Activate member",
    "user.add": "Add member",
    "user.api_token.create": "Create API token",
    "user.api_token.revoke": "Revoke API token",
    "user.deactivate": "Deactivate member",
    "user.grant": "Grant role",
    "user.password": "Change password",
    "user.remove": "Remove member",
    "user.reset_password": "Reset password",
    "user.recovery_codes": "Generate recovery codes",
    "user.second_factor.add": "Add second factor",
    "user.second_factor.remove": "Remove second factor",
    "user.second_factor.reset": "Reset second factor",
    "user.session.revoke": "Revoke session",
    "user.session.revoke_all": "Revoke all sessions",
    "user.sign_in": "Sign in",
    "user.sign_out": "Sign out",
    "user.withdraw": "Revoke role",
} | {name: operation.title for name, operation in OPERATIONS.items()}


def get_action_label(action: str) -> str:
    """Return an action's display name, such as "Delete queue" for `queue.delete`.

    If no display name is defined for the action, one is generated from `action`.
    """
    if action in _LABELS:
        return _LABELS[action]
    noun, _, verb = action.rpartition(".")
    if verb == "undo":
        return f"Undo: {get_action_label(noun)}"
    return f"{verb} {noun.replace('letters', 'messages')}".replace("_", " ").strip().capitalize()
