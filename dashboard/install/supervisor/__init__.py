"""The supervisor process of `warren up`, which starts the other processes and restarts them.

It forks them after importing Warren, so they share that memory. Under supervisord, which can only start programs, the
same three idle processes took 469 MB instead of 317 MB (PSS), and 8.1 s of CPU in their first minute, not 5.2.
"""
