import asyncio

import pytest

from meshwit.cancel_shield import run_shielded, wait_shielded


def test_work_is_finished_before_a_cancellation_is_raised() -> None:
    async def main() -> list[str]:
        reported: list[str] = []
        goes_on = asyncio.Event()

        async def work() -> None:
            await goes_on.wait()
            reported.append("finished")

        waiting = asyncio.ensure_future(run_shielded(work()))
        for _ in range(3):
            await asyncio.sleep(0)
            waiting.cancel()
        await asyncio.sleep(0)
        assert not waiting.done()
        goes_on.set()
        with pytest.raises(asyncio.CancelledError):
            await waiting
        return reported

    assert asyncio.run(main()) == ["finished"]


def test_error_is_propagated() -> None:
    async def work() -> None:
        raise OSError("no room")

    with pytest.raises(OSError, match="no room"):
        asyncio.run(run_shielded(work()))


def test_an_error_after_a_cancelled_wait_reaches_the_other_waiter_and_is_not_logged(caplog) -> None:
    async def main() -> None:
        shared = asyncio.get_running_loop().create_future()
        leaving, staying = (asyncio.ensure_future(wait_shielded(shared)) for _ in range(2))
        await asyncio.sleep(0)
        leaving.cancel()
        with pytest.raises(asyncio.CancelledError):
            await leaving
        shared.set_exception(OSError("no room"))
        with pytest.raises(OSError, match="no room"):
            await staying

    asyncio.run(main())
    assert caplog.messages == []
