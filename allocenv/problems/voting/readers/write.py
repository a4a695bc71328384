"""Write a `Recording` as a file of samples."""

import csv
import io

from allocenv.problems.voting.instances.samples import NO_ANSWER, Recording


def recording_csv(recording: Recording) -> str:
    """Return a table with one line for each sample, which `load_recordings` reads. Its keys name the questions."""
    samples = recording.samples
    text = io.StringIO()
    writer = csv.writer(text, lineterminator="\n")
    writer.writerow(("dataset", "model", "question", "answer", "tokens", "correct", "score"))

    for question, key in enumerate(recording.question_keys):
        for sample in range(samples.n_samples[question]):
            position = (question, sample)
            answer = "" if samples.answers[position] == NO_ANSWER else samples.answers[position]
            correct = int(samples.correct[position]) if recording.has_labels else ""
            score = samples.scores[position] if recording.has_scores else ""
            writer.writerow((recording.dataset, recording.model, key, answer, samples.tokens[position], correct, score))
    return text.getvalue()
