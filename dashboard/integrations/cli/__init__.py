"""The commands that can control a remote Warren server through its REST API.

A command that also runs locally has one flow here, which prints the output and returns the exit status. The flow gets
its data from a transport. The remote transport is in the same module, and the local one is in the management command
(see `dashboard.management.table_commands.LocalFlowCommand`).

This package can be imported without Django's settings.
"""
