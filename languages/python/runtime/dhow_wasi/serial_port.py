# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Stands in for pyserial's module `serial.serialposix`, with the ports that the node grants."""

import errno
import os
import socket
import time
from collections.abc import Callable
from typing import Any, NoReturn

from componentize_py_types import Err
from serial.serialutil import (  # type: ignore[import-untyped]
    PortNotOpenError,
    SerialBase,
    SerialException,
    SerialTimeoutException,
    to_bytes,
)
from wit_world.imports import ports

from dhow_wasi import waiting

# The limits of one call.
READ_BYTES, WRITE_BYTES = 4096, 65536
# The longest call, after which jobs and signal handlers get their turn.
SLICE_SECONDS = 0.05
PARITIES = {"N": ports.Parity.NONE, "E": ports.Parity.EVEN, "O": ports.Parity.ODD}


class Serial(SerialBase):  # type: ignore[misc]
    is_open: bool
    _device: ports.Port | None = None
    _settings: ports.Settings | None = None
    # When the line will have sent all that was written.
    _sent_at = 0.0

    def open(self) -> None:
        if self.port is None:
            raise SerialException("Port must be configured before it can be used.")
        if self.is_open:
            raise SerialException("Port is already open.")
        name, granted = self.port.removeprefix("/dev/"), ports.names()
        if name not in granted:
            raise SerialException(
                errno.ENOENT,
                f"could not open port {self.port}: the container must request the "
                f"resource serial.dhow.dev/{name}; its ports are {granted} in /dev",
            )
        if not self._rts_state or not self._dtr_state:
            _refuse("modem control lines")
        self._input = bytearray()
        self._reconfigure_port()
        # It gives `select` and asyncio a descriptor.
        self._placeholder = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        waiting.polled[self._placeholder.fileno()] = self._is_readable
        self.is_open = True

    def close(self) -> None:
        if self.is_open:
            self.is_open = False
            del waiting.polled[self._placeholder.fileno()]
            self._placeholder.close()
        self._release()

    def fileno(self) -> int:
        self._port_in_use()
        return self._placeholder.fileno()

    @property
    def in_waiting(self) -> int:
        self._receive(0)
        return len(self._input)

    def read(self, size: int = 1) -> bytes:
        self._port_in_use()
        end = None if self.timeout is None else time.monotonic() + self.timeout
        while len(self._input) < size:
            self._receive(_slice(end))
            if end is not None and time.monotonic() >= end:
                break
            if waiting.is_needed():
                waiting.wait(timeout=0)
        data = bytes(self._input[:size])
        del self._input[:size]
        return data

    def write(self, data: Any) -> int:
        rest = whole = to_bytes(data)
        timeout = self.write_timeout
        end = None if timeout is None else time.monotonic() + timeout
        while rest:
            part, milliseconds = rest[:WRITE_BYTES], int(_slice(end) * 1000)
            rest = rest[_call(self._port_in_use().write, part, milliseconds) :]
            if timeout == 0:
                break
            if rest and end is not None and time.monotonic() >= end:
                raise SerialTimeoutException("Write timeout")
        # A start bit, the data, parity and stop bits.
        bits = 1 + self.bytesize + (self.parity != "N") + self.stopbits
        seconds = (len(whole) - len(rest)) * bits / self.baudrate
        self._sent_at = max(self._sent_at, time.monotonic()) + seconds
        return len(whole) - len(rest)

    def flush(self) -> None:
        """The node cannot tell when the line is idle, so this waits as long as it takes."""
        if self.is_open:
            waiting.real_sleep(max(self._sent_at - time.monotonic(), 0))

    def reset_input_buffer(self) -> None:
        while self.in_waiting:
            self._input.clear()

    def reset_output_buffer(self) -> None:
        """What the driver has taken is still sent."""
        self._port_in_use()

    def _reconfigure_port(self, force_update: bool = False) -> None:
        if self.xonxoff or self.rtscts or self.dsrdtr or self.rs485_mode:
            _refuse("flow control or RS-485 settings")
        if self.parity not in PARITIES:
            _refuse("mark or space parity")
        parity, stop_bits = PARITIES[self.parity], 1 if self.stopbits == 1 else 2
        settings = ports.Settings(self.baudrate, self.bytesize, parity, stop_bits)
        if settings != self._settings:
            self._release()
            self._device = _call(ports.open, self.port.removeprefix("/dev/"), settings)
            self._settings = settings

    def _update_rts_state(self) -> None:
        if not self._rts_state:
            _refuse("modem control lines")

    def _update_dtr_state(self) -> None:
        if not self._dtr_state:
            _refuse("modem control lines")

    def _update_break_state(self) -> NoReturn:
        _refuse("breaks")

    cts = dsr = ri = cd = property(lambda _: _refuse("modem control lines"))

    def _is_readable(self) -> bool:
        try:
            return bool(self._input or self.in_waiting)
        except SerialException:
            return True

    def _receive(self, seconds: float) -> None:
        read = self._port_in_use().read
        self._input += _call(read, READ_BYTES, int(seconds * 1000 + 0.999))

    def _port_in_use(self) -> ports.Port:
        if not self.is_open or not self._device:
            raise PortNotOpenError
        return self._device

    def _release(self) -> None:
        if self._device:
            self._device.__exit__(None, None, None)
        self._device = self._settings = None


PosixPollSerial = VTIMESerial = Serial


def _slice(end: float | None) -> float:
    left = SLICE_SECONDS if end is None else end - time.monotonic()
    return min(max(left, 0), SLICE_SECONDS)


def _call(function: Callable[..., Any], *args: object) -> Any:
    try:
        return function(*args)
    except Err as error:
        is_busy = isinstance(error.value, ports.Error_Busy)
        number = errno.EBUSY if is_busy else errno.EIO
        text = getattr(error.value, "value", os.strerror(number))
        raise SerialException(number, text) from None


def _refuse(what: str) -> NoReturn:
    raise SerialException(f"the node's serial ports do not support {what}")
