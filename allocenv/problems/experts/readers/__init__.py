"""Readers of expert loads and placements, from CSV and JSON."""
