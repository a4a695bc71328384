"""Solvers that need tight packing: they place waiting VMs, or empty machines."""
