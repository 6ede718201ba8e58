"""Records what a replay has sent, so that a crash loses no message and hides no duplicate."""
