"""Builds a snapshot from the responses of one poll."""
