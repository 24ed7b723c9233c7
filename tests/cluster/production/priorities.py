"""Does the work of CPU requests, which nodes without cgroups cannot enforce.

A starting agent imports its SDK, and a starting SpinApp compiles its component. On two cores, several
of those would starve the pods that serve. The kernel shares the processors between sessions, and each
container has its own, so a container gets a low priority until it listens and is idle. The nucleus gets a
high one, as its CPU request would give it.
"""

import asyncio
from contextlib import suppress
from pathlib import Path

STARTING_NICE = 10
NUCLEUS_NICE = -10
# A part of the command line of each kind of container, and the port on which it serves.
PORTS = {"/code/serve.py": 8080, "0.0.0.0:80": 80}
# The remote address and the state of a listening socket in /proc/PID/net/tcp.
LISTENING = "00000000:0000 0A"


def prioritise(process: Path) -> bool:
    """Returns whether the process is still starting."""
    words = (process / "cmdline").read_text().split("\0")
    if "--gateway-only" in words:
        (process / "autogroup").write_text(str(NUCLEUS_NICE))
    port = next((PORTS[word] for word in words if word in PORTS), None)
    if port is None:
        return False
    is_busy = any("State:\tR" in status.read_text() for status in process.glob("task/*/status"))
    is_starting = is_busy or f":{port:04X} {LISTENING}" not in (process / "net/tcp").read_text()
    (process / "autogroup").write_text(str(STARTING_NICE if is_starting else 0))
    return is_starting


async def favour_serving_pods() -> None:
    started: set[Path] = set()
    while True:
        processes = set(Path("/proc").glob("[0-9]*"))
        started &= processes
        for process in processes - started:
            # A process may end while it is read.
            with suppress(FileNotFoundError, ProcessLookupError):
                # `crun` becomes the container's program.
                if "crun" not in (process / "cmdline").read_text() and not prioritise(process):
                    started.add(process)
        await asyncio.sleep(1)
