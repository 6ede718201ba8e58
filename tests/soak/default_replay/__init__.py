"""The generated test of replays with no options. See ../README.md."""
