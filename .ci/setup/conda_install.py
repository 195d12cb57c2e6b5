"""Installs a conda-forge package and its dependencies with rattler. conda.sh runs it as: conda_install.py FOLDER PACKAGE=VERSION"""

import asyncio
import os
import sys

import rattler


async def install(folder: str, package: str) -> None:
    records = await rattler.solve(["conda-forge"], [package], virtual_packages=rattler.VirtualPackage.detect())
    await rattler.install(records, folder, show_progress=False)


def main(folder: str, package: str) -> int:
    try:
        asyncio.run(install(folder, package))
    except Exception as error:  # noqa: BLE001 (rattler's errors have no common base class)
        print(f"{package}: {error}", file=sys.stderr, flush=True)
        return 1
    return 0


if __name__ == "__main__":
    # Skips the interpreter's shutdown, during which a thread of rattler can abort the process.
    os._exit(main(sys.argv[1], sys.argv[2]))
