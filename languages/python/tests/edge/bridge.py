"""Reads Modbus registers and a serial meter, and publishes them with MQTT."""

import os
import queue
import signal
import socket
import threading
import time

import paho.mqtt.client as mqtt
import prometheus_client
import serial
from pymodbus.client import ModbusTcpClient

stop, subscribed, lock = threading.Event(), threading.Event(), threading.Lock()
received = queue.Queue()
local = threading.local()
local.owner = "main"
readings = prometheus_client.Counter("readings", "The readings that were published")


def read(address):
    with lock:
        return modbus.read_holding_registers(address, count=2).registers


def on_message(_client, _data, message):
    """Uses the lock and the connection that the main program uses too."""
    received.put((message.payload.decode(), read(100), vars(local)))


signal.signal(signal.SIGTERM, lambda *_: stop.set())
prometheus_client.start_http_server(int(os.environ["METRICS_PORT"]))
modbus = ModbusTcpClient("127.0.0.1", port=int(os.environ["MODBUS_PORT"]), timeout=60)
while not modbus.connect():
    time.sleep(0.2)

client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2)
client.on_connect = lambda *_: client.subscribe("meter", qos=1)
client.on_subscribe = lambda *_: subscribed.set()
client.on_message = on_message
log = []
client.on_log = lambda _client, _data, _level, line: log.append(line)
client.tls_set()
client.connect_async(os.environ["MQTT_HOST"], int(os.environ["MQTT_PORT"]))
client.loop_start()
subscribed.wait()

started = time.monotonic()
while not stop.wait(0.2) and readings._value.get() < 3:
    client.publish("meter", str(read(int(readings._value.get()))), qos=1)
    readings.inc()
    read(0)
print("the waits took their time:", time.monotonic() - started >= 0.8)
for _ in range(3):
    print("received", received.get())

with lock:
    client.publish("meter", "under the lock", qos=1).wait_for_publish(60)
    print("the callback has waited:", not stop.wait(0.5) and received.empty())
    print("and its PUBACK:", sum("Sending PUBACK" in line for line in log) <= 3)
print("received", received.get(), abs(time.clock_gettime(0) - time.time()) < 60)

# More messages arrive under the lock than Dhow postpones.
client.on_message = lambda _client, _data, message: received.put(int(message.payload))
with lock:
    for number in range(1100):
        client.publish("meter", number)
    time.sleep(0.5)
print("in order:", [received.get() for _ in range(1100)] == [*range(1100)])
client.on_message = on_message


def on_publish(*_):
    with lock:
        published.append(1)


# The program never waits without the lock.
published, client.on_publish = [], on_publish
while len(published) < 3:
    with lock:
        client.publish("elsewhere", "")
        time.sleep(0.05)
    sum(range(100_000))
client.on_publish = None

subscribed.clear()
socket.socket.shutdown(client.socket(), socket.SHUT_RDWR)
subscribed.wait()
client.publish("meter", "after reconnecting", qos=1).wait_for_publish()
print("received", received.get())

with serial.Serial(os.environ["SERIAL_PORT"], 19200, timeout=60) as port:
    port.write(b"volts\n")
    print("the meter says", port.readline())
    port.timeout = 0.1
    print("and then", port.read(1), port.in_waiting)

print("waiting", flush=True)
stop.wait()
client.disconnect()
client.loop_stop()
modbus.close()
print("stopped with", threading.active_count(), "threads")
