"""Supplies the loop with a queue's messages, or with stored ones."""
