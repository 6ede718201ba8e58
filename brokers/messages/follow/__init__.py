"""Follows dead-letter queues, by keeping their peeks current or by `collecting` their messages.

`scheduler` starts a peek when a queue has changed. The job reads the queue with `read`, if `safety` allows it within
`budget`. `status` reports the outcome.
"""
