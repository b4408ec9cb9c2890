"""A nightly report of sales."""
