"""A black-box check that replays don't lose or duplicate messages when a broker or Warren is killed.

This package uses only Warren's documented API, and counts the messages on the broker.
"""
