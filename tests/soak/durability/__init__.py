"""Kills Warren and its database at random, and checks that committed data is stored exactly once."""
