"""Options and help texts for `allocenv evaluate voting-curves` and `allocenv data generate voting`."""

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import numpy as np
import typer

from allocenv.cli import options
from allocenv.utils.errors import UserError
from allocenv.utils.io import write_atomically

if TYPE_CHECKING:
    from allocenv.problems.voting.solvers.rules import Rule


def curves_command(
    instances: Annotated[
        str | None,
        typer.Option(
            help="boinf, math, synthetic, or a file of samples (default: boinf if downloaded, else synthetic)."
        ),
    ] = None,
    against: Annotated[
        str, typer.Option(help="Comma-separated methods from `allocenv list voting`, or `all`.")
    ] = "all",
    agent: Annotated[list[str] | None, typer.Option(help="A run of `evolution`, or its weights. Repeatable.")] = None,
    pass_at: Annotated[int, typer.Option(min=1, max=40, help="Answers submitted per question, k of pass@k.")] = 1,
    min_frequency: Annotated[
        float, typer.Option(min=0, max=1, help="Share of the samples that an answer needs for best_of_majority.")
    ] = 0.25,
    seed: options.Seed = 0,
    seeds: options.Seeds = 1,
    processes: options.Processes = None,
    out: options.Out = None,
) -> None:
    """Compare voting methods by their accuracy against tokens, on recorded samples.

    All questions of one model and data set form one batch. For episodes of the environment, and for any other kind of
    agent, use `allocenv evaluate voting`.
    """
    from allocenv.evaluation.comparisons import run_comparison
    from allocenv.problems.voting.evaluation.comparison import compare_methods
    from allocenv.problems.voting.readers.recordings import default_source
    from allocenv.problems.voting.selection import Selection

    source = instances or default_source()
    selection = Selection(pass_at=pass_at, min_frequency=min_frequency)
    comparison = compare_methods(source, against, _load_rules(agent or [], source), selection)
    run_comparison(comparison, seed, seeds, processes or 1, out)


def generate_command(
    out: Annotated[Path, typer.Option(help="Output file, a table with one line for each sample.")],
    questions: Annotated[int, typer.Option(min=2, max=100_000, help="Number of questions.")] = 200,
    max_samples: Annotated[int, typer.Option(min=1, max=1000, help="Number of samples of each question.")] = 40,
    seed: Annotated[int, typer.Option(min=0, help="Random seed.")] = 0,
) -> None:
    """Write synthetic samples that resemble those of a reasoning model, with their tokens, labels and scores."""
    from allocenv.problems.voting.instances.generator import generate_recording
    from allocenv.problems.voting.readers.write import recording_csv

    recording = generate_recording(np.random.default_rng(seed), questions, max_samples)
    write_atomically(out, recording_csv(recording))
    typer.echo(f"Written: {out} ({questions} questions with {max_samples} samples each)")


def _load_rules(agent_sources: Sequence[str], samples: str) -> "dict[str, Rule]":
    """Return the rule of each agent by name. Raises UserError if an agent is no rule, or knows these questions."""
    import allocenv
    from allocenv.problems.voting.problem import Voting
    from allocenv.problems.voting.samples import as_one_batch
    from allocenv.problems.voting.solvers.policies import RulePolicy

    problem = Voting(source=samples, price=0.0)  # without a price, an agent spends its whole budget
    rules = {}
    for source in agent_sources:
        agent = allocenv.load(source)
        policy = agent.policy(problem)
        if not isinstance(policy, RulePolicy):
            raise UserError(f"--agent {source}: expected an agent of `evolution`. Use `allocenv evaluate voting`.")
        if agent.was_trained_on(problem, [as_one_batch(recording) for recording in problem.recordings]):
            remedy = f"Use `allocenv evaluate voting --instances {samples}`, which takes the held-out half."
            raise UserError(f"--agent {source}: it was trained on some of these questions. {remedy}")

        rules[source if agent.name in rules else agent.name] = policy.rule
    return rules
