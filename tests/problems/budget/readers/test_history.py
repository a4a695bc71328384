"""The reader of rollout logs."""

import gzip
import json

import numpy as np
import pytest

from allocenv.problems.budget.readers.history import read_history
from allocenv.utils.errors import InputError
from allocenv.utils.files.compressed import compress

CSV = "prompt_id,correct,rollouts,tokens\na,3,8,5210\nb,0,8,\na,8,8,100\n"
JSONL = """{"prompt_id": "a", "correct": 3, "rollouts": 8, "tokens": 5210}
{"prompt_id": "b", "correct": 0, "rollouts": 8, "tokens": null}

{"prompt_id": "a", "correct": 8, "rollouts": 8, "tokens": 100}
"""


def read(tmp_path, text, name="history"):
    path = tmp_path / name
    path.write_bytes(text if isinstance(text, bytes) else text.encode())
    return read_history(path)


@pytest.mark.parametrize(
    "text",
    [
        CSV,
        JSONL,
        CSV.replace("\n", "\r\n"),
        gzip.compress(CSV.encode(), mtime=0),
        "\ufeff" + CSV,
        CSV.replace(",", ";"),
    ],
)
def test_csv_and_json_lines_give_the_same_history(tmp_path, text):
    history = read(tmp_path, text)
    assert history.ids == ["a", "b"]
    assert history.prompt.tolist() == [0, 1, 0]
    assert history.correct.tolist() == [3, 0, 8]
    assert history.rollouts.tolist() == [8, 8, 8]
    assert history.tokens.tolist() == [5210, 0, 100]


def test_columns_may_be_in_any_order_and_tokens_are_optional(tmp_path):
    history = read(tmp_path, "rollouts,prompt_id,correct\n4,x,1.0\n")
    assert (history.correct.tolist(), history.tokens.tolist()) == ([1], [0])
    assert read(tmp_path, '{"correct": 1, "rollouts": 4, "prompt_id": 17}').ids == ["17"]


def test_sources_are_read_from_their_column_or_from_verls(tmp_path):
    for column in ("source", "data_source"):
        history = read(tmp_path, f"prompt_id,correct,rollouts,{column}\na,1,8,aime\nb,1,8,\n")
        assert history.sources == ["aime", ""]


def test_graded_rewards_are_read_one_per_line(tmp_path):
    rewards = [("a", 0.05, 1), ("b", 0.2, 1), ("a", 0.45, 1), ("a", 0.05, 2), ("b", 0.2, 1), ("a", 0.05, 2)]
    text = "prompt_id,reward,step,tokens\n" + "".join(f"{name},{x},{step},50\n" for name, x, step in rewards)
    history = read(tmp_path, text)
    assert history.ids == ["a", "b"]
    assert history.prompt.tolist() == [0, 1, 0]
    assert history.rollouts.tolist() == [2, 2, 2]
    assert history.correct.tolist() == [1, 0, 0]  # one above the other; equal ones teach nothing
    assert history.tokens.tolist() == [100] * 3
    assert read(tmp_path, "prompt_id,reward\na,0.1\na,0.4\na,0.1\n").correct.tolist() == [1]


@pytest.mark.parametrize("header", ["prompt_id,step,correct,rollouts", "prompt_id,step,reward"])
def test_visits_are_sorted_by_step_whatever_the_order_of_the_lines(tmp_path, header):
    rollouts_cell = ",4" if header.endswith("rollouts") else ""
    visits = [(prompt, step) for step in (2, 9, 10) for prompt in (1, 2, 10) if (prompt, step) != (1, 2)]
    lines = [f"p{prompt},{step},{int(step > 9)}{rollouts_cell}" for prompt, step in visits]
    shuffled_orders = [np.random.default_rng(seed).permutation(lines) for seed in range(3)]

    histories = [read(tmp_path, "\n".join([header, *order])) for order in (lines, lines[::-1], *shuffled_orders)]
    for history in histories:
        assert history.ids == ["p2", "p10", "p1"]
        assert history.step.tolist() == [2, 2, 9, 9, 9, 10, 10, 10]
        assert history.correct.tolist() == [0] * 5 + [1] * 3
        assert history.prompt.tolist() == histories[0].prompt.tolist()


def test_summed_partial_credit_may_be_fractional(tmp_path):
    assert read(tmp_path, "prompt_id,correct,rollouts\na,2.5,8\n").correct.tolist() == [2.5]


@pytest.mark.parametrize(
    "text",
    [
        "prompt_id,correct,rollouts\na,1,3\nb,3,3\nc,0,0\n",
        "prompt_id,pass_rate,rollouts\na,0.33,3\nb,1.0,3\nc,,0\n",
        "prompt_id,correct\na,True\na,False\na,false\nb,1\nb,1\nb,1\n",
        "prompt_id,reward,step\na,1,7\na,0,7\na,0,7\nb,1,7\nb,1,7\nb,1,7\n",
        '[{"prompt_id": "a", "pass_rate": 0.3333, "rollouts": 3}, {"prompt_id": "b", "pass_rate": 1, "rollouts": 3}]',
        "\n".join(
            f'{{"prompt_id": "{p}", "correct": {c}, "rollouts": 1}}'
            for p, c in (("a", "true"), ("a", "false"), ("a", "false"), *[("b", "true")] * 3)
        ),
    ],
)
def test_counts_rates_and_single_rollouts_give_the_same_history(tmp_path, text):
    history = read(tmp_path, text)
    correct = np.bincount(history.prompt, history.correct)
    assert correct[:2].tolist() == [1, 3]
    assert np.bincount(history.prompt, history.rollouts)[:2].tolist() == [3, 3]
    assert not correct[2:].any()


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("prompt_id,correct,rollouts\na,1,8\nb,0.25,8\n", "line 3, field correct: found 0.25, expected the number of"),
        ("prompt_id,reward\na,0.25\nb,0.5\nc,0.125\n", "group means belong in a pass_rate column"),
        ("prompt_id,pass_rate,rollouts\na,25,8\n", "found '25', expected a number from 0 to 1"),
        ("prompt_id,pass_rate,rollouts\na,25%,8\n", "found '25%'"),
        (
            "prompt_id,correct\na,3\n",
            "expected true or false for one rollout, or a rollouts column",
        ),
        ("prompt_id,accuracy,n\na,0.5,8\n", "its columns are prompt_id, accuracy, n .* pass_rate=NAME"),
        ("prompt_id,pass_rate\na,0.5\n", "its columns are prompt_id, pass_rate .*,rollouts=NAME"),
    ],
)
def test_a_share_is_never_taken_for_a_count_nor_a_count_for_a_share(tmp_path, text, message):
    with pytest.raises(InputError, match=message):
        read(tmp_path, text)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "no visits"),
        ("prompt_id,correct,rollouts\n", "no visits"),
        ("correct,rollouts\n1,2\n", "its columns are correct, rollouts (line 2)"),
        ("prompt_id,correct,rollouts,reward\na,1,2,3\n", "its columns are prompt_id, correct, rollouts, reward"),
        ("prompt_id,step,reward\na,first,1\n", "line 2, field step: found 'first', expected a number"),
        ("prompt_id,step,reward\na,1,1\na,,1\n", "line 3, field step: found None, expected a step on every line"),
        ("prompt_id,reward\na,much\n", "field reward: found 'much'"),
        ("prompt_id,correct,correct,rollouts\na,1,1,2\n", "line 1, column: found 'correct'"),
        (
            "prompt_id,correct,rollouts\na,9,8\n",
            "line 2, field correct: found '9', expected a number from 0 to 8 (the rollouts of this line)",
        ),
        ("prompt_id,correct,rollouts\na,1,8\nb,-1,8\n", "line 3, field correct: found '-1'"),
        ("prompt_id,correct,rollouts\na,nan,8\n", "field correct: found 'nan'"),
        ("prompt_id,correct,rollouts\na,1,inf\n", "field rollouts: found 'inf'"),
        ("prompt_id,correct,rollouts\na,1,7.5\n", "found '7.5', expected a whole number"),
        ("prompt_id,correct,rollouts\na,,8\n", "field correct: found ''"),
        ("prompt_id,correct,rollouts\n,1,8\n", "field prompt_id: found ''"),
        ("prompt_id,correct,rollouts\na,1\n", "line 2: found '2 cells', expected 3, as in the header"),
        ('prompt_id,correct,rollouts\n"a,1,8\n', "a line of CSV"),
        ("prompt_id,correct,rollouts,tokens\na,1,8,-3\n", "field tokens: found '-3'"),
        ('{"prompt_id": "a", "rollouts": 1}', "its columns are prompt_id, rollouts (line 1)"),
        ('{"prompt_id": "a", "correct": NaN, "rollouts": 8}', "field correct: found nan"),
        ('{"prompt_id": "a", "correct": true, "rollouts": 8}', "found True"),
        ('{"prompt_id": "a", "correct": 1, "rollouts": 8}\n[1]', "line 2: found"),
        ('{"prompt_id": "a", "correct": 1,', "one JSON object per line"),
        ('{"prompt_id": ["a"], "correct": 1, "rollouts": 8}', "field prompt_id"),
        ('{"prompt_id": "a", "correct": null, "rollouts": 8}', "field correct: found None"),
        (b"\xff\x00", "UTF-8"),
    ],
)
def test_a_bad_file_is_one_clear_line(tmp_path, text, message):
    with pytest.raises(InputError) as caught:
        read(tmp_path, text)
    assert message in str(caught.value)
    assert str(caught.value).startswith(str(tmp_path))
    assert "\n" not in str(caught.value)


@pytest.mark.parametrize(
    "text",
    [
        "completion,prompt_id,reward\n,a,1\nx,a,0\nx,a,\nx,a,nan\n",
        "uid,prompt,reward,is_right\na,b,7,1\na,b,7,0\na,b,7,\na,b,7,NaN\n",
        "\n".join(f'{{"input": "a", "output": "x", "gts": 1, "score": {x}}}' for x in (1.0, 0.0, "NaN", "null")),
    ],
)
def test_other_columns_and_rollouts_without_a_reward_are_left_out(tmp_path, text):
    (tmp_path / "log").write_text(text)
    history = read_history(tmp_path / "log", "prompt_id=uid,reward=is_right" if "uid" in text else None)
    assert history.ids == ["a"]
    assert (history.correct.tolist(), history.rollouts.tolist(), history.n_unscored) == ([1], [2], 2)

    with pytest.raises(InputError, match="nowhere, which --columns names"):
        read_history(tmp_path / "log", "reward=nowhere")
    with pytest.raises(ValueError, match="--columns: expected FIELD=COLUMN"):
        read_history(tmp_path / "log", "uid")


def test_a_chat_prompt_is_the_same_in_every_file_whatever_fields_other_messages_have(tmp_path):
    pyarrow = pytest.importorskip("pyarrow")
    parquet = pytest.importorskip("pyarrow.parquet")

    system = {"role": "system", "content": "Think first."}
    plain = [system, {"role": "user", "content": "1 + 1?"}]
    named = [system, {"role": "user", "content": "2 + 2?", "name": "Ada"}]
    for step, prompts in enumerate([[plain], [plain, named]]):
        rows = [{"step": step, "prompt": prompt, "reward": reward} for prompt in prompts for reward in (0.0, 1.0)]
        parquet.write_table(pyarrow.Table.from_pylist(rows), tmp_path / f"{step}.parquet")

    history = read_history(tmp_path)

    assert [json.loads(prompt_id) for prompt_id in history.ids] == [plain, named]
    assert history.prompt.tolist() == [0, 0, 1]


def test_the_folders_that_trl_and_verl_log_are_histories(tmp_path):
    pyarrow = pytest.importorskip("pyarrow")
    parquet = pytest.importorskip("pyarrow.parquet")

    prompt = "<|user|>\nWhat is 1 + 1?\u200b"
    (tmp_path / "trl").mkdir()
    (tmp_path / "verl").mkdir()

    for step in (9, 10):
        right = [1.0, 0.0, 0.0, float(step == 10)]
        log = {"step": [step] * 4, "prompt": [prompt] * 4, "completion": ["2"] * 4, "accuracy": right}
        table = pyarrow.table({**log, "advantage": [0.0] * 4})
        parquet.write_table(table, tmp_path / "trl" / f"completions_{step:05d}.parquet")
        lines = [json.dumps({"input": prompt, "output": "2", "gts": "2", "score": x, "step": step}) for x in right]
        (tmp_path / "verl" / f"{step}.jsonl").write_text("\n".join(lines) + "\n")

    for folder in ("trl", "verl"):
        history = read_history(tmp_path / folder)
        assert history.ids == [prompt]
        assert history.step.tolist() == [9, 10]
        assert history.correct.tolist() == [1, 2]

    two = table.append_column("format", [[1.0] * 4])
    parquet.write_table(two, tmp_path / "two.parquet")
    with pytest.raises(InputError, match=r"accuracy, format.*--columns reward=NAME"):
        read_history(tmp_path / "two.parquet")


def test_a_missing_file_is_named(tmp_path):
    with pytest.raises(InputError, match=r"absent\.csv"):
        read_history(tmp_path / "absent.csv")


@pytest.mark.parametrize("name", ["old.csv.gz", "old.csv.xz", "old.csv.zst"])
def test_a_folder_is_read_with_its_compressed_logs(tmp_path, name):
    (tmp_path / "new.csv").write_text("prompt_id,correct,rollouts\na,2,8\n")
    (tmp_path / name).write_bytes(compress(name, b"prompt_id,correct,rollouts\nb,1,8\n"))

    assert set(read_history(tmp_path).ids) == {"a", "b"}


def test_an_error_names_the_file_of_its_line_and_not_the_last_of_the_folder(tmp_path):
    (tmp_path / "first.csv").write_text("prompt_id,correct,rollouts\na,0.25,8\n")
    (tmp_path / "second.csv").write_text("prompt_id,correct,rollouts\nb,1,8\n")

    with pytest.raises(InputError, match=r"first\.csv: line 2, field correct"):
        read_history(tmp_path)
