"""The exception that rejects a live subscription to a missing or inaccessible object."""


class SubscriptionRefused(Exception):  # noqa: N818 # it is an answer, not a failure
    """Raised to reject or end a live subscription. The message is shown to the user.

    Use the same message for missing and inaccessible objects, so that it doesn't reveal which objects exist.
    """


def build_broker_not_found_error() -> SubscriptionRefused:
    return SubscriptionRefused("Broker not found, or you don't have access to it.")
