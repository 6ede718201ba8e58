"""The limits of the evidence behind a suggestion."""

from typing import Final

# A monthly job must have had a chance to run before a user counts as unused.
UNUSED_AFTER_DAYS: Final = 35
RECOMMENDED_AFTER_DAYS: Final = 7
# The keys are stored. Closed reviews show these texts, so a new meaning requires a new key.
LIMITS: Final = {
    "own_user": "Warren connects as this user.",
    "management": "This user has a management tag. Warren can’t see HTTP API requests.",
    "protocol": "This user connects with a protocol other than AMQP 0-9-1, so its operations aren’t fully reported.",
    "polling": "Without continuous event data, short-lived connections may have been missed.",
    "truncated": "Warren couldn’t record all of the objects that this user accessed.",
    "too_early": f"No connection was seen. Warren suggests removal after {UNUSED_AFTER_DAYS} days of event data.",
    "new_access": f"No connection was seen, but this access was granted less than {UNUSED_AFTER_DAYS} days ago.",
    "short_period": f"With less than {UNUSED_AFTER_DAYS} days of event data, Warren may have missed a monthly job.",
    "gaps": "The event data has gaps, so Warren may have missed a job that ran during one.",
    "unconsumed": (
        "The suggestion removes read access to a queue that has messages but no consumers. If that queue’s consumer "
        "is down, it may need this permission when it restarts."
    ),
    "rebinding": (
        "Before RabbitMQ 3.12, Warren can’t see who uses a binding. Suggestions keep the permissions for all bindings."
    ),
    "configure": "The suggestion keeps configure, because RabbitMQ doesn’t report redeclaring an existing object.",
    "startup": "The suggestion keeps write until Warren sees this user’s clients restart and create their bindings.",
    "channels": (
        "Warren couldn’t sample all of this user’s channels. The suggestion keeps write on exchanges that received "
        "messages, and read on queues that were polled with basic.get."
    ),
    "counters": "Some of this user’s channels closed before Warren could see what they did.",
    "pattern": "Warren found no shorter pattern that covers the usage without granting something new.",
    "outdated": "The permissions changed, so Warren has no suggestion until the review is refreshed.",
    "default_exchange": "Write on amq.default allows publishing to any queue in the vhost.",
    "little_evidence": f"Warren has observed this user for less than {RECOMMENDED_AFTER_DAYS} days.",
    "no_traffic": (
        "Warren didn’t see this user publish or consume. The user may only declare queues, or check their depth with "
        "passive declares."
    ),
    "no_publishes": "Warren can’t identify this user’s publishes, so configure and write are unchanged.",
    "short_channels": "Some channels closed without leaving metrics, so Warren may have missed a rare publish.",
    "direct_publisher": (
        "Configure is unchanged. This user publishes through the default exchange, and may declare any queue first."
    ),
    "redeclare": (
        "RabbitMQ doesn’t report redeclarations or passive declares. A client that declares another application’s "
        "object without using it will be refused, so restart the clients after you apply the change."
    ),
    "error_paths": "If error handling hasn’t run yet and uses a name outside these patterns, add that name.",
    "temporary": "A temporary queue is allowed by its name. Check that the name stays the same after a restart.",
    "family": (
        "A pattern for all of this user’s temporary queues would match another application’s queue, and Warren didn’t "
        "store every name. Add the missing names before you apply the suggestion."
    ),
    "hostname": (
        "A queue name may contain a hostname, but a pattern for other hostnames would match another application’s "
        "queue. Check that the name doesn’t change."
    ),
}
# The limits that mean that applying the suggestion could break a client.
RISKS: Final = ("family", "hostname", "temporary", "redeclare", "error_paths", "unconsumed", "short_period", "gaps")
# With any of these, Warren doesn't recommend applying a suggestion.
TENTATIVE: Final = ("little_evidence", "startup", "family")
