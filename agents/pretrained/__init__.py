"""Pretrained weights, each with a card that documents its training and results."""
