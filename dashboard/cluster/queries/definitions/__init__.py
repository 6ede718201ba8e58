"""Formats the comparison of a definitions file with a broker for the UI, the API and the command line."""
