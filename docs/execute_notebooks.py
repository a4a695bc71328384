"""Execute notebooks and store their outputs: `make notebooks`, or `python docs/execute_notebooks.py FILE ...`."""

import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import nbclient
import nbformat


def execute(path: Path) -> None:
    """Execute a notebook in an empty folder. The file is left unchanged if a cell fails."""
    notebook = nbformat.read(path, as_version=4)
    with TemporaryDirectory() as folder:
        nbclient.execute(notebook, cwd=folder, record_timing=False, coalesce_streams=True)

    for cell in notebook.cells:
        for output in list(cell.get("outputs", [])):
            output.get("data", {}).pop("image/jpeg", None)  # Pillow adds one to every PNG
            if output.get("name") == "stderr":  # progress and warnings depend on the machine
                sys.stderr.write(output.text)
                cell.outputs.remove(output)

    partial = path.with_suffix(".partial")
    nbformat.write(notebook, partial)
    partial.replace(path)


if __name__ == "__main__":
    for name in sys.argv[1:]:
        print(name, flush=True)
        execute(Path(name))
