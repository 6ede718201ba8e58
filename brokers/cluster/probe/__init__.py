"""The flow probe, which sends one message through a broker and times each step."""
