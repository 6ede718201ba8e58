"""How old the management API's statistics can be."""

# The management API reports a queue's counts up to 10 s late.
STATS_LAG_S = 11.0
