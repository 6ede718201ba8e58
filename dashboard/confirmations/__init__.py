"""The one preview and confirmation for everything that can destroy messages.

An action checks the user's permission, counts what it would destroy, and asks for authorization before it starts:

    preview = Preview(Destructive.REMOVE_BROKER, (broker,), request={}, title="Remove shop", losses=count(broker))
    allowance = authorize(actor, preview, consent)  # raises ConfirmationRequiredError
    with act(actor, "broker.remove", ..., intent=allowance.for_audit()):
        allowance.check(count(broker))  # if time has passed, such as in a job
        ...

Pages use `dashboard.pages.confirmation`, and the REST API uses `dashboard.api.confirmation`.
"""
