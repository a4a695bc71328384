"""Options and help texts for `allocenv evaluate voting-curves` and `allocenv data generate voting`."""

from pathlib import Path
from typing import Annotated

import numpy as np
import typer

from allocenv.cli import options
from allocenv.utils.files.io import write_atomically
from allocenv.utils.limits import GENERATED_ROWS, validate_size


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
    pass_at: Annotated[int, typer.Option(min=1, max=40, help="Answers submitted per question, k of pass@k.")] = 1,
    min_frequency: Annotated[
        float, typer.Option(min=0, max=1, help="Share of the samples that an answer needs for best_of_majority.")
    ] = 0.25,
    seed: options.Seed = 0,
    seeds: options.Seeds = 1,
    processes: options.Processes = None,
    out: Annotated[Path | None, typer.Option(help="Folder for results.json, rows.csv, table.md and the plot.")] = None,
) -> None:
    """Compare voting methods by their accuracy against tokens, on recorded samples.

    All questions of one model and data set form one batch. For episodes of the environment, and for agents, use
    `allocenv evaluate voting`.
    """
    from allocenv.evaluation.files.saving import save_results, validate_unused
    from allocenv.evaluation.tables.text import print_table
    from allocenv.problems.voting.readers.recordings import default_source
    from allocenv.problems.voting.selection import Selection
    from allocenv.tools.voting.curves import compare_methods, draw_curves
    from allocenv.utils.processes.workers import default_processes

    if out is not None:
        validate_unused(out)

    source = instances or default_source()
    selection = Selection(pass_at=pass_at, min_frequency=min_frequency)
    results = compare_methods(source, against, selection, range(seed, seed + seeds), processes or default_processes())

    print_table(results, details=True, with_all_metrics=False)  # its own columns have the accuracy at each budget
    if out is not None:
        files = save_results(results, draw_curves, out)
        typer.echo(f"Written: {', '.join(map(str, files))}")


def generate_command(
    out: Annotated[Path, typer.Option(help="Output file, a table with one line for each sample.")],
    questions: Annotated[int, typer.Option(min=2, max=100_000, help="Number of questions.")] = 200,
    max_samples: Annotated[int, typer.Option(min=1, max=1000, help="Number of samples of each question.")] = 40,
    seed: Annotated[int, typer.Option(min=0, help="Random seed.")] = 0,
) -> None:
    """Write synthetic samples that resemble those of a reasoning model, with their tokens, labels and scores."""
    from allocenv.problems.voting.instances.generator import generate_recording
    from allocenv.problems.voting.readers.write import recording_csv

    validate_size("--questions times --max-samples", questions * max_samples, GENERATED_ROWS)
    recording = generate_recording(np.random.default_rng(seed), questions, max_samples)
    write_atomically(out, recording_csv(recording))
    typer.echo(f"Written: {out} ({questions} questions with {max_samples} samples each)")
