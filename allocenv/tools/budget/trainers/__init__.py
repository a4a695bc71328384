"""Adapters that connect the allocator to trainers. None imports its trainer or torch before it is used."""
