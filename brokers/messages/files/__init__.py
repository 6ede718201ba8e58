"""Exports messages to files, and reads and checks the files that users publish."""
