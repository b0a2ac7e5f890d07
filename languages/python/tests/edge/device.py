"""A Modbus server, each of whose registers holds twice its address."""

import asyncio
import os
import signal
import struct


async def answer(reader, writer):
    while request := await reader.read(12):
        number, _, _, unit, function, start, count = struct.unpack(">3H2B2H", request)
        head = struct.pack(">3H3B", number, 0, 3 + 2 * count, unit, function, 2 * count)
        values = (2 * address for address in range(start, start + count))
        writer.write(head + struct.pack(f">{count}H", *values))
    writer.close()


async def main():
    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    await asyncio.start_server(answer, "127.0.0.1", int(os.environ["MODBUS_PORT"]))
    await stop.wait()


asyncio.run(main())
