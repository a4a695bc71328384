"""A recording that is written to a file is read back unchanged."""

import numpy as np

from allocenv.problems.voting.instances.generator import generate_recording
from allocenv.problems.voting.instances.samples import NO_ANSWER
from allocenv.problems.voting.readers.recordings import load_recordings
from allocenv.problems.voting.readers.write import recording_csv


def write_and_read(seed, folder):
    recording = generate_recording(np.random.default_rng(seed), n_questions=200, n_samples=40)
    path = folder / f"{seed}.csv"
    path.write_text(recording_csv(recording))

    (read_back,) = load_recordings(path)
    return recording, read_back


def agreement(samples):
    """Return which samples of a question have the same answer, since the reader numbers the answers anew."""
    return samples.answers[:, :, None] == samples.answers[:, None, :]


def test_a_generated_recording_survives_its_file(tmp_path):
    recording, read_back = write_and_read(0, tmp_path)

    for name in ("tokens", "correct", "scores", "n_samples"):
        np.testing.assert_array_equal(getattr(read_back.samples, name), getattr(recording.samples, name), err_msg=name)
    np.testing.assert_array_equal(agreement(read_back.samples), agreement(recording.samples))

    is_unanswered = recording.samples.answers == NO_ANSWER
    assert is_unanswered.any()
    np.testing.assert_array_equal(read_back.samples.answers == NO_ANSWER, is_unanswered)


def test_files_of_different_seeds_share_no_question(tmp_path):
    _, first = write_and_read(0, tmp_path)
    _, second = write_and_read(1, tmp_path)

    assert set(first.question_keys).isdisjoint(second.question_keys)
