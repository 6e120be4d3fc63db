"""Counts what a caller sends when cold workers need its environment: `python -m benchmarks.speedup.spreading`."""

from tests.file_view.user_hosts import Desk, desk_of

WORKERS = 8
COMMAND = "python -c 'import pandas'; sleep 3; hostname -I; :"


def count_sent(desk: Desk, name: str, requires: str, workers: int) -> int:
    """Return the bytes that leave the caller while each of these workers imports pandas."""
    counter = ["cat", "/sys/class/net/eth0/statistics/tx_bytes"]
    before = int(desk.caller.host.run(counter))
    hosts = desk.shell(name)(f'each --requires "{requires}" "{COMMAND}" ::: {{1..{workers}}}').stdout.splitlines()
    if len(set(hosts)) != workers:
        raise RuntimeError(f"{len(set(hosts))} of {workers} workers took part")
    return int(desk.caller.host.run(counter)) - before


def main() -> None:
    with desk_of(WORKERS + 2, "--slots", "1") as desk:
        one = count_sent(desk, "one", "peer == 'd1'", 1)
        many = count_sent(desk, "many", "not home and peer != 'd1'", WORKERS)
    print(f"one worker: {one / 1e6:.0f} MB; {WORKERS} others: {many / 1e6:.0f} MB, or {many / one:.2f} copies")


if __name__ == "__main__":
    main()
