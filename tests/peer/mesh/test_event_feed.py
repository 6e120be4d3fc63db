"""Events reach all watchers from their subscription until the peer ends, or until they fall too far behind."""

import asyncio

from meshwit.peer.mesh.event_feed import WAITING_MAX, EventFeed


def watched(test) -> None:
    async def main() -> None:
        async with asyncio.timeout(20):
            await test(EventFeed())

    asyncio.run(main())


def test_subscribers_get_later_events_in_order():
    async def test(watchers):
        watchers.publish("before", "nobody hears it")
        first, second = watchers.subscribe(), watchers.subscribe()
        for number in range(3):
            watchers.publish("joined", f"peer {number}", str(number))
        watchers.close()
        for watcher in (first, second):
            events = [event async for event in watcher]
            assert [(event.kind, event.peer) for event in events] == [("joined", "0"), ("joined", "1"), ("joined", "2")]
            assert all(event.time > 0 for event in events)

    watched(test)


def test_only_stalled_subscriber_is_dropped():
    async def test(watchers):
        idle, busy = watchers.subscribe(), watchers.subscribe()
        for number in range(3 * WAITING_MAX):
            watchers.publish("load", str(number))
            assert (await anext(busy)).text == str(number)
        assert len([event async for event in idle]) == WAITING_MAX
        assert len(watchers._queues) == 1

    watched(test)


def test_closed_subscriber_is_removed():
    async def test(watchers):
        events = watchers.subscribe()
        watchers.publish("joined", "den")
        await anext(events)
        await events.aclose()
        assert not watchers._queues

    watched(test)


def test_cancelled_subscriber_is_removed():
    async def test(watchers):
        async def watch():
            async for _ in watchers.subscribe():
                pass

        task = asyncio.create_task(watch())
        await asyncio.sleep(0)
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
        await asyncio.sleep(0)
        watchers.publish("joined", "den")
        assert sum(queue.qsize() for queue in watchers._queues) <= 1

    watched(test)


def test_closed_feed_is_empty():
    async def test(watchers):
        waiting = asyncio.create_task(anext(watchers.subscribe(), None))
        await asyncio.sleep(0)
        watchers.close()
        watchers.close()
        assert await waiting is None
        assert [event async for event in watchers.subscribe()] == []
        watchers.publish("joined", "nobody is there")
        assert not watchers._queues

    watched(test)
