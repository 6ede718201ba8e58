"""Makes users confirm actions that can destroy messages, after a preview of what would be lost.

Before it changes anything, an action must check the user's permission, count what it would destroy, and call
`require_confirmation`. That raises ConfirmationRequiredError until the user has confirmed, and then returns an
Allowance, which holds the counts that the user agreed to:

    preview = Preview(kind, (broker,), request={}, title="Remove shop", losses=count(broker))
    allowance = require_confirmation(actor, preview, consent)
    with act(actor, "broker.remove", ..., intent=allowance.to_audit_log_details()):
        allowance.check_losses_within_limits(count(broker))  # if time has passed, such as in a job
        ...

Every interface has the same rule: messages that the request doesn't name (`Loss.is_side_effect`) need consent.
`dashboard.operations.queries.losses` finds them for operations, and `publish_losses` for a publish.

Pages use `dashboard.common.confirmations.views`, and the REST API uses `dashboard.common.confirmations.api`.
"""
