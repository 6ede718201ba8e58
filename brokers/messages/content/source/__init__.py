"""Finds the queue in which a message failed, for failure groups, search, ownership and replays."""
