"""Files of samples become recordings, or give an error that names the line."""

import json

import pytest

from allocenv.problems.voting.instances.samples import NO_ANSWER
from allocenv.problems.voting.problem import Voting
from allocenv.problems.voting.readers.recordings import load_recordings
from allocenv.utils.errors import InputError


@pytest.fixture
def read(tmp_path):
    def read_text(text):
        path = tmp_path / "samples.txt"
        path.write_text(text)
        return load_recordings(path)

    return read_text


def test_a_table_with_two_models(read):
    first, second = read(
        "model,question,answer,tokens,correct,cut,score\n"
        "m1,q1,-1,10,1,0,0.5\nm1,q1,7,20,0,0,1\nm1,q1,-1,30,1,1,\nm1,q2,,40,0,0,\nm2,q2,x,50,true,false,2\n"
    )

    assert first.samples.n_samples.tolist() == [3, 1]
    assert first.samples.answers[0].tolist() == [1, 2, NO_ANSWER]  # -1 is an ordinary answer, and the last is cut off
    assert first.samples.correct[0].tolist() == [True, False, False]
    assert first.samples.mean_tokens == 30
    assert first.has_scores
    assert second.question_keys[0] == first.question_keys[1]


def test_in_the_published_format_minus_one_is_no_answer(read):
    (recording,) = read("dataset,model,question,answer,correct,tokens,cut\nd,m,0,-1,0,5,0\nd,m,0,0,1,5,0\n")

    assert recording.samples.answers.tolist() == [[NO_ANSWER, 1]]


def test_without_labels_the_majority_counts_and_the_objective_says_so(read):
    lines = [json.dumps({"question": 0, "answer": answer, "tokens": 5}) for answer in (None, None, None, 1, 0, 0)]
    recordings = read("\n".join(lines) + '\n{"question": 0, "ans')

    assert recordings[0].samples.correct.tolist() == [[False] * 4 + [True] * 2]
    assert "no labels" in Voting(source=recordings).minimises


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "expected a line for each sample"),
        ("question,answer\nq,a\n", "line 2, fields: .* a field `tokens`"),
        ("question,answer,tokens\nq,a,0\n", "line 2, field tokens: found '0'"),
        ("question,answer,tokens\nq,a,many\n", "line 2, field tokens: found 'many'"),
        ("question,answer,tokens\n,a,1\n", "line 2, field question"),
        ("question,answer,tokens,score\nq,a,1,nan\n", "line 2, field score"),
        ("question,answer,tokens,correct\nq,a,1,maybe\n", "line 2, field correct"),
        ("question,answer,tokens,correct\nq,a,1,1\nq,b,1,\n", "line 3, correct: .* all answers or for none"),
        ("question,answer,tokens,correct\nq,a,1,1\nq,a,1,0\n", "line 3, correct: .* the same answer in line 2"),
        ('{"question": \n{}\n', "line 1: .* one JSON object per line"),
    ],
)
def test_invalid_files(read, text, message):
    with pytest.raises(InputError, match=message):
        read(text)


def test_a_misspelt_source_gets_a_hint():
    with pytest.raises(InputError, match="did you mean `boinf`"):
        load_recordings("boinff")


@pytest.mark.data
def test_the_published_samples():
    recordings = load_recordings("boinf")
    assert len(recordings) == 21
    assert sum(recording.samples.n_samples.sum() for recording in recordings) == 361_735

    (scored,) = load_recordings("math")
    assert scored.has_scores
    assert scored.samples.correct.mean() == pytest.approx(0.91)


def test_a_sample_does_not_vote_once_for_each_filter(read):
    with pytest.raises(InputError, match="line 3, field filter: found 'flexible', expected 'strict'"):
        read("question,answer,tokens,filter\nq,,10,strict\nq,7,10,flexible\n")
