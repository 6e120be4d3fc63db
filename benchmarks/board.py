"""How long a board with 10,000 signed offers takes to answer a search: `python -m benchmarks.board`.

The board is a real peer. Its posters are simulated: their offers are verified and stored, but they hold no connections.
One network has 9,000 of them. A search uses TLS on loopback, and its time includes verifying the results.
"""

import argparse
import asyncio
import tempfile
import time
from pathlib import Path

import pytest

from benchmarks.ratio import Verdict, at_most, main
from meshwit.model.outsiders import WORK_KINDS, LendingOffer
from tests.exchange.meshes import meshes, use_board
from tests.exchange.strangers import post_from, signed_offer, stranger_at
from tests.peer.mesh.small_peers import Lab, isolate_peers

OFFERS = 10_000
SEARCHES = {
    "all offers": "",
    "three conditions": "lends.blender and memory >= 16GiB and blender >= 4.2",
    "one match": "serial == 10",
    "19 conditions": " or ".join(f"serial == {number}" for number in range(10, 29)),
}


def board(options: argparse.Namespace) -> list[Verdict]:
    with tempfile.TemporaryDirectory() as folder, pytest.MonkeyPatch.context() as patch:
        isolate_peers(patch, Path(folder))
        return asyncio.run(_measure(Lab(Path(folder)), options.rounds))


async def _measure(lab: Lab, rounds: int) -> list[Verdict]:
    (host,) = await meshes(lab, "host")
    try:
        await use_board(host)
        for number in range(OFFERS):
            capabilities = {"serial": number, "memory": 2 ** (32 + number % 4), "blender": f"4.{number % 5}.1"}
            offer = LendingOffer(8, WORK_KINDS[: 1 + number % 3], {f"other{n}": n for n in range(30)} | capabilities)
            post_from(host, "crowd" if number % 10 else str(number), signed_offer(offer))
        verdicts = []
        async with stranger_at(host) as (_, client):
            for name, requirement in SEARCHES.items():
                times = []
                for _ in range(rounds):
                    started = time.perf_counter()
                    assert await client.search(requirement)
                    times.append(time.perf_counter() - started)
                verdicts.append(at_most(f"slowest search, {name}", 1, max(times), "s"))
            crowd = sum(each.offer.capabilities["serial"] % 10 > 0 for each in await client.search())
            print(f"results from the network with 90% of the offers: {crowd}")
        return verdicts
    finally:
        await host.cancel()


if __name__ == "__main__":
    main([board], __doc__)
