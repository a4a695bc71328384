"""A user's samples in `train --input`: half of their questions are held out."""

from collections.abc import Iterable

from allocenv.core.instances.own_data import DataSplit, OwnData, all_instances
from allocenv.problems.voting.instances.samples import Questions, Recording
from allocenv.problems.voting.problem import Voting


def split(problem: Voting) -> DataSplit:
    """Describe the halves. The problem makes them by itself."""
    n_all, n_training = map(_count_questions, (problem.recordings, problem.training_recordings))
    n_held_out = n_all - n_training
    return DataSplit(f"{n_held_out:,} of the {n_all:,} questions in {problem.source}")


def training_data(problem: Voting) -> Iterable[Questions | Recording]:
    """Return the training half of the samples, or all instances of a stored set."""
    return all_instances(problem) if problem.instance_supply else problem.training_recordings


def checksums(data: Questions | Recording) -> Iterable[str]:
    """Return the key of each question."""
    return map(str, data.question_keys.tolist())


def _count_questions(recordings: Iterable[Recording]) -> int:
    return len({key for recording in recordings for key in checksums(recording)})


OWN_DATA = OwnData(split, training_data, checksums, reading_params=("columns",))
