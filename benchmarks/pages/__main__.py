"""Write every generated block and page of the manual, from the stored results and the code. It measures nothing.

python -m benchmarks.pages
"""

from allocenv.utils.files.io import write_atomically
from benchmarks.pages.basis import changes_since
from benchmarks.pages.contents import BLOCKS, PAGES, generated_page, result_names
from benchmarks.pages.marks import marked_blocks, replace_table


def main() -> None:
    for name, page in marked_blocks():
        replace_table(page, name, BLOCKS[name]())

    for page in PAGES:
        write_atomically(page, generated_page(page))

    for name in result_names():
        if changes := changes_since(name):
            print(f"Measure {name} again, since it rests on earlier versions of {', '.join(changes)}.")


if __name__ == "__main__":
    main()
