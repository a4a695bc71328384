"""What agents observe: the features are in `arrays.py` and `graph/`, and the mask of VMs is in `shortlist.py`."""
