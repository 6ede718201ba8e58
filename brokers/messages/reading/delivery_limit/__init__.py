"""Keeps a read from taking messages over a quorum queue's delivery limit."""
