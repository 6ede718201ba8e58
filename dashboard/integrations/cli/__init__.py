"""The commands that call Warren's REST API.

Each has a module with a function `run(client, options)`, which prints the output and returns the exit status. The
client sends its requests to a server, or handles them in this process, so a command is the same in both places.

Except for `in_process`, this package can be imported without Django's settings.
"""
