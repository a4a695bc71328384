"""Convert language model rollouts to CSV."""

import json

from allocenv.datasets.converters.common import Originals, to_csv

ROLLOUTS_PER_VISIT = 8  # in the published GRPO run


def grpo_run(originals: Originals) -> list[bytes]:
    """Return how many rollouts solved each prompt at each of its visits, for two of every three prompts."""
    (content,) = originals.values()
    pass_rates = {int(prompt_id): rates for prompt_id, rates in json.loads(content).items()}
    max_visits = max(map(len, pass_rates.values()))

    rows = []
    for prompt_id, rates in sorted(pass_rates.items()):
        if prompt_id % 3 == 2:
            continue
        successes = [round(ROLLOUTS_PER_VISIT * rate) for rate in rates]
        padding = [""] * (max_visits - len(rates))
        rows.append([prompt_id, len(rates), *successes, *padding])

    columns = ["problem_id", "n_visits", *(f"k{visit}" for visit in range(max_visits))]
    return [to_csv(",".join(columns), rows)]


def math_samples(originals: Originals) -> list[bytes]:
    """Return a row for each sampled answer to a MATH problem. Equal answers to a problem share an `answer_cluster`."""
    (content,) = originals.values()

    rows = []
    for line in content.decode().splitlines():
        problem = json.loads(line)
        level = problem["level"].removeprefix("Level ")
        distinct_answers = list(dict.fromkeys(problem["pred"]))

        for sample, response in enumerate(problem["response"]):
            is_correct = int(problem["score"][sample])
            reward = problem["pred_score"][sample][0]
            cluster = distinct_answers.index(problem["pred"][sample])
            lengths = [len(response), len(response.split()), len(problem["question"])]
            rows.append([problem["idx"], level, sample, is_correct, reward, cluster, *lengths])

    header = "problem_id,level,sample,correct,rm_score,answer_cluster,response_chars,response_words,prompt_chars"
    return [to_csv(header, rows)]
