"""Serve a policy for `bin_packing.py` from its ONNX file, without allocenv.

The loop tracks the bins itself, and computes the same features as that example's view.
"""

import os

import numpy as np

os.environ["ORT_DISABLE_TELEMETRY"] = "1"  # ONNX Runtime reads this when it is imported
import onnxruntime

CAPACITY = 150


def pack(sizes, model_file):
    """Place the items one by one, and return the number of bins used."""
    session = onnxruntime.InferenceSession(model_file)
    amounts = np.arange(CAPACITY + 1)
    n_bins = np.zeros(CAPACITY + 1)  # the open ones, by their free room
    n_seen = np.zeros(CAPACITY + 1)  # the items so far, by their size
    n_used = 0

    for n_packed, size in enumerate(sizes):
        room = np.append(size + np.flatnonzero(n_bins[size:]), CAPACITY)
        room_left = room - size
        n_left = len(sizes) - n_packed
        crowding = n_bins / (n_bins + 2)
        share_that_fits = n_seen.cumsum() / (n_packed + 1)
        open_room = n_bins @ amounts
        volume_to_come = n_left * (n_seen @ amounts + CAPACITY / 2) / (n_packed + 1)

        features = {
            "items.size": [size / CAPACITY],
            "places.room": room / CAPACITY,
            "places.is new": room == CAPACITY,
            "places.crowding": crowding[room],
            "places.items that fit": share_that_fits[room],
            "pairs.room left": [room_left / CAPACITY],
            "pairs.is full": [room_left == 0],
            "pairs.crowding then": [crowding[room_left]],
            "pairs.items that fit then": [share_that_fits[room_left]],
            "context.share waiting": n_left / len(sizes),
            "context.room for the rest": open_room / (open_room + volume_to_come + 1),
        }
        inputs = {name: np.array(values, np.float32) for name, values in features.items()}
        (place,) = session.run(["place"], inputs | {"legal": np.ones((1, len(room)), bool)})

        n_bins[room[place]] -= 1
        n_bins[room_left[place]] += 1
        n_bins[[0, CAPACITY]] = 0
        n_seen[size] += 1
        n_used += int(room[place] == CAPACITY)
    return n_used


if __name__ == "__main__":
    print(pack(np.random.default_rng(0).integers(20, 101, 500), "packing.onnx"), "bins")
