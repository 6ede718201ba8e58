"""Keeps a quorum queue's delivery limit from dropping the messages that Warren requeues."""
