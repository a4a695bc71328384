"""Entry point of `python -m allocenv`."""

from allocenv.cli.app import main

if __name__ == "__main__":
    main()
