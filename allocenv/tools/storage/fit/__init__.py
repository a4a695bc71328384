"""Fitting a device model to fio's measurements. Start with `fitting.py`."""
