"""Trials, which compare an unapplied plan with the usage that is observed from then on."""
