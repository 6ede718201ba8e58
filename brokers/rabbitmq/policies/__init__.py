"""Which policy applies to a queue, and what a policy change would do."""
