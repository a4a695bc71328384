"""The implementation of `allocenv data` and `allocenv data get`."""

import os
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from rich.box import SIMPLE_HEAD
from rich.console import Console
from rich.progress import BarColumn, DownloadColumn, Progress, SpinnerColumn, TextColumn
from rich.table import Table

from allocenv.datasets.download import download, is_downloaded
from allocenv.datasets.fetch import DownloadError, HostError
from allocenv.datasets.registry import DATASETS, Dataset
from allocenv.utils.display.console import report_console
from allocenv.utils.errors import UserError
from allocenv.utils.files.paths import data_folder, has_data


def print_datasets() -> None:
    """Print every data set, its licence, and whether it has been downloaded."""
    table = Table("problem", "name", "description", "licence", "present", box=SIMPLE_HEAD)
    for name, dataset in DATASETS.items():
        is_present = all(has_data(file) for file in dataset.files)
        table.add_row(dataset.problem, name, dataset.description, dataset.licence, "yes" if is_present else "no")

    console = report_console(highlight=False)
    console.print(table)
    console.print(f"Data folder: {data_folder()}", soft_wrap=True)
    console.print("To download what is missing: allocenv data get [NAME...]")


def select_datasets(names: Sequence[str]) -> dict[str, Dataset]:
    """Return the data sets that match any of the names, in registry order.

    Each name is a data set name, a problem name, or a path relative to the data folder. An empty list selects all
    problems. A problem name does not select data sets that have an `opt_in_reason`.

    Raises:
        UserError: a name matches no data set.
    """
    selected_keys = set()
    for name in names or {dataset.problem for dataset in DATASETS.values()}:
        matches = {key for key, dataset in DATASETS.items() if name == key or _is_covered_by(name, dataset)}
        if not matches:
            raise UserError(f"Expected data set names among {', '.join(DATASETS)}; got {name!r}.")
        selected_keys |= matches
    return {key: dataset for key, dataset in DATASETS.items() if key in selected_keys}


def get_datasets(names: Sequence[str], mirror: str | None = None) -> bool:
    """Download any missing or corrupt data sets into the data folder. Return whether all are now present.

    Args:
        names: the data sets, problems or paths to download; see `select_datasets`.
        mirror: a base URL to use instead of GitHub; see `download`.

    Raises:
        UserError: a name is unknown, or the data folder cannot be created or written.
        HostError: the host cannot be reached, or is rate-limiting requests.
    """
    datasets = select_datasets(names)
    folder = _writable_data_folder()

    console = report_console(highlight=False)
    console.print(f"Data folder: {folder}", soft_wrap=True)
    for name, dataset in datasets.items():
        if dataset.opt_in_reason:
            console.print(f"Note on {name}: {dataset.opt_in_reason}.")

    failed_names = []
    for name, dataset in datasets.items():
        is_present = _get_dataset(name, dataset, folder, mirror, console)
        if not is_present:
            failed_names.append(name)

    if failed_names:
        console.print(
            f"Not downloaded: {', '.join(failed_names)}. To retry: allocenv data get {' '.join(failed_names)}"
        )
    return not failed_names


def _get_dataset(name: str, dataset: Dataset, folder: Path, mirror: str | None, console: Console) -> bool:
    """Download one data set if necessary, and print the outcome. Return whether it is now present."""
    if is_downloaded(dataset, folder):
        console.print(f"{name}: already downloaded.")
        return True

    try:
        _download_with_progress(name, dataset, folder, mirror, console)
    except HostError:
        raise  # the other data sets would fail too
    except (DownloadError, ImportError, OSError) as error:
        hint = f". Install it first: pip install {error.name}" if isinstance(error, ImportError) else ""
        console.print(f"{name}: {error}{hint}", soft_wrap=True)
        return False

    console.print(f"{name}: {dataset.description}.")
    console.print(f"  Licence: {dataset.licence}. Cite: {dataset.cite}.", soft_wrap=True)
    return True


def _is_covered_by(name: str, dataset: Dataset) -> bool:
    """Return whether the name is the data set's problem, one of its files, or a parent folder of one."""
    if name == dataset.problem:
        return not dataset.opt_in_reason
    return any(Path(file).is_relative_to(name) for file in dataset.files)


def _writable_data_folder() -> Path:
    folder = data_folder()
    with suppress(OSError):
        folder.mkdir(parents=True, exist_ok=True)

    if not (folder.is_dir() and os.access(folder, os.W_OK)):
        raise UserError(f"{folder}: expected a writable data folder. Set ALLOCENV_DATA to a different path.")
    return folder


def _download_with_progress(name: str, dataset: Dataset, folder: Path, mirror: str | None, console: Console) -> None:
    columns = (SpinnerColumn(), TextColumn("{task.description}", markup=False), BarColumn(), DownloadColumn())
    with Progress(*columns, console=console, transient=True, disable=not console.is_terminal) as progress:
        task = progress.add_task(name, total=None)

        def show_progress(n_bytes: int, wait_seconds: float) -> None:
            description = f"{name}, waiting {wait_seconds:.0f} s" if wait_seconds else name
            progress.update(task, advance=n_bytes, description=description)

        download(dataset, folder, mirror, show_progress)
