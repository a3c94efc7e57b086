"""The proxy's peak memory with large bodies. Each case has a new process, which is killed if it exceeds the cap."""

import re
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass
from pathlib import Path

from servers import Server, start_pushonce
from transfer import MIB, Request, Result, send, start_service

MAX_STREAMING_MIB = 31
CAP_MIB = 512
GUARDED = "/orders"


@dataclass(frozen=True)
class Case:
    name: str
    request: Request
    count: int = 1
    status: int = 200
    # Whether the requests together exceed the body budget, so that some may get 503.
    may_shed: bool = False
    max_seconds: float = 60


DECLARED = Request("POST", GUARDED, 1024)
CHUNKED = Request("POST", GUARDED, 1024, chunked=True)
CASES = [
    Case("1 GiB upload", Request("POST", "/files", 1024)),
    Case("1 GiB upload, chunked", Request("POST", "/files", 1024, chunked=True)),
    Case("1 GiB download", Request("GET", "/files", download_mib=1024)),
    Case("guarded: 40 requests of 1 GiB", DECLARED, 40, 413, max_seconds=1),
    Case("guarded: 1 GiB, chunked", CHUNKED, status=413, max_seconds=1),
    Case("guarded: 40 of 1 GiB, chunked", CHUNKED, 40, 413, may_shed=True, max_seconds=10),
    Case("guarded: 40 of 15 MiB", Request("POST", GUARDED, 15), 40, may_shed=True),
    Case("guarded: 40 of 15 MiB, chunked", Request("POST", GUARDED, 15, chunked=True), 40, may_shed=True),
    Case("guarded: 20 MiB response", Request("POST", GUARDED, 1, 20)),
    Case("guarded: 40 responses of 20 MiB", Request("POST", GUARDED, 1, 20), 40),
]


def read_peak_mib(proxy: Server) -> float:
    """The kernel's high-water mark of resident memory, which includes a peak between two readings."""
    found = re.search(r"VmHWM:\s+(\d+) kB", Path(f"/proc/{proxy.process.pid}/status").read_text())
    if not found:
        raise RuntimeError("the proxy has exited")
    return int(found[1]) / 1024


def send_under_cap(proxy: Server, case: Case) -> tuple[list[Result], float]:
    with ThreadPoolExecutor(case.count) as pool:
        futures = [pool.submit(send, proxy.port, case.request, order) for order in range(case.count)]
        while wait(futures, timeout=0.01).not_done and read_peak_mib(proxy) <= CAP_MIB:
            pass
        peak = read_peak_mib(proxy)
        if peak > CAP_MIB:
            proxy.process.kill()
        return [future.result() for future in futures], peak


def measure_case(binary: Path, case: Case) -> Iterator[str]:
    with start_service() as service, start_pushonce(binary, service.server_port) as proxy:
        began = time.monotonic()
        results, peak = send_under_cap(proxy, case)
        seconds = time.monotonic() - began
    statuses = Counter(result.status for result in results)
    listed = ", ".join(f"{count} \N{MULTIPLICATION SIGN} {status or 'none'}" for status, count in sorted(statuses.items()))
    print(f"| {case.name} | {peak:.0f} | {seconds:.2f} | {listed} |", flush=True)

    is_streamed = case.request.path != GUARDED
    if peak > (limit := MAX_STREAMING_MIB if is_streamed else CAP_MIB):
        yield f"takes more than {limit} MiB"
    if seconds > case.max_seconds:
        yield f"takes more than {case.max_seconds} s"
    if statuses[case.status] + (statuses[503] if case.may_shed else 0) != case.count:
        yield f"expected {case.status}, got {listed}"
    elif case.status == 200 and not statuses[200]:
        yield "every request was shed"
    if service.received_sizes != [case.request.upload_mib * MIB] * statuses[200]:
        yield "the service did not receive exactly the accepted requests, each in full"
    if is_streamed and any(result.downloaded != case.request.download_mib * MIB for result in results):
        yield "the download is incomplete"


def measure(binary: Path) -> Iterator[str]:
    """Prints the table, and yields the missed targets."""
    print("| | peak RSS, MiB | seconds | statuses |\n|---|---|---|---|")
    for case in CASES:
        yield from (f"{case.name}: {miss}" for miss in measure_case(binary, case))
    print()
