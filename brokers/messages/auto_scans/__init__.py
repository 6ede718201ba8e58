"""Follows dead-letter queues, by keeping their scans current or by `collecting` their messages.

`scheduler` starts a scan job when a queue has changed. The job reads the queue with `read`, if `safety` allows it
within `budget`. `give_way` makes room for users' actions, and `status` reports the outcome.
"""
