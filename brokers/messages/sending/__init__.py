"""Sends messages: chooses their route, prepares them, publishes them, and watches the outcome."""
