"""Latency and throughput of a request without a route: direct, through nginx and through pushonce."""

import os
import re
import subprocess
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from statistics import median

from servers import HOST, find_tool, start_nginx, start_pushonce

# Multiples of nginx's figures. Most of a request's work is in hyper and the kernel, so they vary between machines.
MAX_ADDED_RATIO = 1.6
MIN_RATIO = 0.5
ROUNDS = 9
CONNECTIONS = 64
PATH = "/shop/articles/42?page=2"
PAGE = "x" * 1024

NGINX_PROXY = """
    proxy_pass http://service;
    proxy_http_version 1.1;
    proxy_set_header Connection "";
    proxy_set_header Host $http_host;
    proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
    proxy_set_header X-Forwarded-Host $http_host;
    proxy_set_header X-Forwarded-Proto $scheme;
"""


def run_wrk(port: int, connections: int, pattern: str) -> re.Match[str]:
    command = [find_tool("wrk"), "--latency", "-t1", "-d1s", f"-c{connections}", f"http://{HOST}:{port}{PATH}"]
    report = subprocess.check_output(command, text=True)
    found = re.search(pattern, report)
    if not found or not float(found[1]) or "Non-2xx" in report or "Socket errors" in report:
        raise RuntimeError(f"requests failed:\n{report}")
    return found


def measure_p50_ms(port: int) -> float:
    value, unit = run_wrk(port, 1, r"\s50%\s+([\d.]+)(us|ms|s)").groups()
    return float(value) * {"us": 0.001, "ms": 1, "s": 1000}[unit]


def measure_rate(port: int) -> float:
    return float(run_wrk(port, CONNECTIONS, r"Requests/sec:\s+([\d.]+)")[1])


def warm_up(port: int) -> None:
    with closing(HTTPConnection(HOST, port, timeout=30)) as connection:
        connection.request("GET", PATH)
        if connection.getresponse().read().decode() != PAGE:
            raise RuntimeError("the response is not the service's page")
    measure_rate(port)


def summarize(values: list[float], digits: int) -> str:
    return f"{median(values):.{digits}f} ({min(values):.{digits}f}\N{EN DASH}{max(values):.{digits}f})"


def measure(binary: Path) -> Iterator[str]:
    """Prints the table, and yields the missed targets."""
    with start_nginx(1, f'return 200 "{PAGE}";') as service:
        pool = f"upstream service {{ server {HOST}:{service.port}; keepalive {CONNECTIONS}; keepalive_requests 100000000; }}"
        cores = len(os.sched_getaffinity(0))
        with start_nginx(cores, NGINX_PROXY, pool) as nginx, start_pushonce(binary, service.port) as pushonce:
            ports = {"direct": service.port, "nginx": nginx.port, "pushonce": pushonce.port}
            p50s: dict[str, list[float]] = {name: [] for name in ports}
            rates: dict[str, list[float]] = {name: [] for name in ports}
            for port in ports.values():
                warm_up(port)
            order = list(ports)
            for _ in range(ROUNDS):
                for name in order:
                    p50s[name].append(measure_p50_ms(ports[name]))
                for name in order:
                    rates[name].append(measure_rate(ports[name]))
                order.append(order.pop(0))

    added = {name: [own - direct for own, direct in zip(p50s[name], p50s["direct"], strict=True)] for name in ports}
    ratios = {name: [own / peer for own, peer in zip(rates[name], rates["nginx"], strict=True)] for name in ports}
    print("| | p50, ms | added, ms | requests/s | of nginx |\n|---|---|---|---|---|")
    for name in ports:
        delay = "" if name == "direct" else summarize(added[name], 3)
        ratio = summarize(ratios[name], 2) if name == "pushonce" else ""
        print(f"| {name} | {median(p50s[name]):.3f} | {delay} | {summarize(rates[name], 0)} | {ratio} |")
    print()
    if median(added["pushonce"]) > MAX_ADDED_RATIO * median(added["nginx"]):
        yield f"pass-through adds more than {MAX_ADDED_RATIO} times nginx's latency at p50"
    if median(ratios["pushonce"]) < MIN_RATIO:
        yield f"pass-through reaches less than {MIN_RATIO} of nginx's throughput"
