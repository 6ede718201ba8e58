"""Moves the messages of confirmed queues to the archive as they arrive.

`schedule` starts one `job` per broker, which gives each queue a short `turn` if it passes the `checks`.
Between turns, `monitor` watches for `other_readers` and keeps the `retention` current.
"""

# The job kind.
COLLECT = "collect"
