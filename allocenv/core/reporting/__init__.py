"""Scores, statistics, and what a problem adds to the tables and charts of an evaluation."""
