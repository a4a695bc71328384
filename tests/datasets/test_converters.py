"""The converters from published files to the readers' formats, each on a file small enough to check by eye."""

import gzip
import json
import os
import pickle
import struct
from compression import zstd

import pytest

from allocenv.datasets.converters import budget, common, google, storage, task, voting
from allocenv.datasets.converters.safe_pickle import load_pickle


def only_text(contents):
    """Return the text of a converter's only output file."""
    (content,) = contents
    return content.decode()


def test_json_loses_its_whitespace():
    assert common.compact_json({"a.json": b'{"b": [1, 2.50],\n "a": "x y"}'}) == [b'{"b":[1,2.5],"a":"x y"}']


def test_a_vscsi_trace_begins_at_0():
    records = [(1, 4096, 1, 0x28, 256, 8, 1_000_000), (2, 512, 1, 0x2A, 256, 7, 1_000_250)]
    packed = b"".join(struct.pack("<IIIHHQQ", *record) for record in records)

    assert (
        only_text(storage.vscsi_trace({"x": packed})) == "ts_us,op,offset_sector,size_bytes\n0,R,8,4096\n250,W,7,512\n"
    )


def test_an_hpl_trace_counts_blocks_of_256_bytes_and_has_its_disks_in_a_row():
    def record(seconds, size, block, disk, flags):
        return struct.pack(">14I", 56, 0x40001, seconds, 5, 0, 0, size, block, disk << 8, 0, 0, flags, 0, 0)

    packed = b"version = 1.3;\f" + record(7, 4096, 32, 0, 27) + record(8, 1024, 2, 1, 26)
    table = only_text(storage.hpl_trace({"x": packed}))

    assert table == "ts_us,op,offset_sector,size_bytes\n0,R,16,4096\n1000000,W,2097153,1024\n"


def test_in_disksim_traces_1_is_a_read():
    table = only_text(storage.disksim_trace({"x": b"10 0 303567 7 0\n20 1 55590 6 1\n"}))

    assert table == "ts_ns,device,op,offset_sector,size_sectors\n10,0,W,303567,7\n20,1,R,55590,6\n"


def test_an_arc_trace_keeps_only_the_start_and_the_length():
    packed = zstd.compress(b"5 2 0 0\n9 1 0 1\n")

    assert only_text(storage.arc_trace({"x": packed})) == "start_block,num_blocks\n5,2\n9,1\n"


def test_reference_makespans_are_computed_from_the_published_routes():
    """Two robots at x = 0 and 1 travel at a speed of 0.2 to tasks at x = 0.2 and 0.8.

    They reach the first task at times 1 and 4, and finish it together at 6. The first robot is home at 7. The other
    reaches the second task at 9, finishes it at 10, and is home at 11.
    """
    robots = {str(x): {"pose": {"x": x, "y": 0}, "skillset": {"0": 1}} for x in (0, 1)}
    tasks = {
        "0": {"pos": {"x": 0.2, "y": 0}, "skillset": {"0": 1}, "duration": 2},
        "1": {"pos": {"x": 0.8, "y": 0}, "skillset": {"0": 1}, "duration": 1},
    }
    originals = {
        "a/env_4/config.json": json.dumps({"robots": robots, "tasks": tasks}).encode(),
        "a/env_4/results.yaml": b"result:\n  timeCost: 1234.5\n  objBound: 1000\n",
        "a/env_4/taco.solution": pickle.dumps([[0, 1, 0], [0, 1, 2, 0]]),
        "a/env_4/sas.solution": pickle.dumps([[0, 0], [0, 0]]),
    }

    (problem,) = json.loads(only_text(task.heteromrta_problems(originals)))

    assert problem["id"] == 4
    assert problem["reference_makespan"] == {"CTASD_600s": 12.345, "CTASD_lower_bound": 10.0, "TACO": 11.0, "SAS": 0.0}


def test_robots_that_wait_for_each_other_are_an_error():
    problem = {"robot_xy": [[0, 0]] * 2, "task_xy": [[0, 0]] * 2, "task_time": [1, 1], "velocity": 0.2}

    with pytest.raises(ValueError, match="wait for each other"):
        task.makespan(problem, [[0, 1, 2, 0], [0, 2, 1, 0]])


class RunsACommand:
    def __reduce__(self):
        return os.system, ("exit 1",)


def test_a_pickle_of_plain_data_is_loaded():
    assert load_pickle(pickle.dumps({"x": [1, 2.5]}), {}) == {"x": [1, 2.5]}


@pytest.mark.parametrize("allowed_globals", [{}, task.DCMRTA_GLOBALS])
def test_a_pickle_that_would_run_code_is_refused(allowed_globals):
    with pytest.raises(pickle.UnpicklingError, match=r"Expected numbers, got .*\.system"):
        load_pickle(pickle.dumps(RunsACommand()), allowed_globals)


def test_tables_are_read_from_python_source_including_its_comments():
    source = "# self.a = np.array([[1,2],\n#     [3,4]])\nself.a = [[5.,6],\n   [7,8]]\nself.ab = [9]\n"

    assert task.assigned_list(source, "a") == [[1, 2], [3, 4]]
    assert task.assigned_list(source, "a", 1) == [[5, 6], [7, 8]]


def test_success_rates_become_counts_out_of_eight_for_two_thirds_of_the_prompts():
    shares = {"4": [0.125], "0": [1.0, 0.5], "2": [0.0, 0.0, 0.0]}
    table = only_text(budget.grpo_run({"x": json.dumps(shares).encode()}))

    assert table == "problem_id,n_visits,k0,k1,k2\n0,2,8,4,\n4,1,1,,\n"


def test_equal_answers_share_a_number():
    problem = {
        "idx": 3,
        "level": "Level 5",
        "question": "1+1?",
        "response": ["It is 2", "3", "2"],
        "pred": ["2", "3", "2"],
        "score": [True, False, True],
        "pred_score": [[0.5], [-1.25], [2.0]],
    }
    rows = only_text(voting.math_samples({"x": json.dumps(problem).encode()})).splitlines()

    assert rows[1:] == ["3,5,0,1,0.5,0,7,3,4", "3,5,1,0,-1.25,1,1,1,4", "3,5,2,1,2.0,0,1,1,4"]


def test_answers_of_all_models_are_numbered_together():
    def line(*samples):
        return json.dumps({"problem_num": 3, "gold_answer": "7", "all_answers": samples}).encode()

    originals = {
        "jsonl/analysis_gpqa_diamond_first.jsonl": line(["7", 10], ["8", 50_000], ["9", 0]),
        "jsonl/analysis_gpqa_diamond_second.jsonl": line([None, 30], ["7", 40]),
    }
    correct, cut, unanswered, other_model = [
        row.split(",") for row in only_text(voting.boinf_samples(originals)).split()[1:]
    ]

    number = correct[3]
    assert correct == ["gpqa_diamond", "first", "3", number, "1", "10", "0"]
    assert other_model == ["gpqa_diamond", "second", "3", number, "1", "40", "0"]
    assert cut[3] != number
    assert cut[4:] == ["0", "50000", "1"]
    assert unanswered[3] == "-1"


def test_googles_snapshot_has_the_production_tasks_of_time_0_on_machines_that_can_hold_them():
    machines = ["0,7,0,p,0.5,0.25", "0,5,0,p,0.25,0.25", "9,8,0,p,0.5,0.5"]
    tasks = [
        "0,,40,0,7,1,user,3,9,0.125,0.0625,0,1",  # it needs a machine of its own within its job
        "0,,41,3,7,1,user,3,11,0.0625,0.125,0,0",
        "0,,42,0,7,1,user,3,8,0.125,0.125,0,0",  # no production task
        "0,,43,0,,0,user,3,9,0.125,0.125,0,0",  # only submitted
        "0,,44,0,5,1,user,3,9,0.375,0.125,0,0",  # more cores than machine 5 has
        "9,,45,0,7,1,user,3,9,0.125,0.125,0,0",
    ]
    originals = {name: gzip.compress("\n".join(rows).encode()) for name, rows in (("m", machines), ("t", tasks))}

    pms, vms = (content.decode().split() for content in google.snapshots(originals))

    assert pms == ["id,cpu,memory_gib", "7,64.0,32.00"]
    assert vms == ["id,pm,cpu,memory_gib,group", "40-0,7,16.000,8.0000,40", "41-3,7,8.0000,16.000,"]
