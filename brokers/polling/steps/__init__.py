"""The steps of a poll: fetch metrics, update capabilities and build the snapshot.

`brokers.polling.outcome` stores the result.
"""
