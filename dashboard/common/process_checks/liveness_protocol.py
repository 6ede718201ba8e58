"""The names that the supervisor shares with `liveness`. The supervisor can't import that module, which uses Django."""

import signal

# The environment variable with the file descriptor of the pipe for reports.
PIPE_VARIABLE = "_WARREN_LIVENESS_PIPE"
# On this signal, the process prints the stack of each thread, even if the interpreter is deadlocked.
STACKS_SIGNAL = signal.SIGUSR2
