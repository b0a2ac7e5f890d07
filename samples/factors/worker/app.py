"""The worker: factors the number in each message, and publishes the answer."""

from wit_world import exports
from wit_world.imports import consumer
from wit_world.imports.types import BrokerMessage


def prime_factors(number: int) -> list[int]:
    factors = []
    divisor = 2
    while divisor * divisor <= number:
        if number % divisor == 0:
            factors.append(divisor)
            number //= divisor
        else:
            divisor += 1
    return [*factors, number]


class Handler(exports.Handler):
    def handle_message(self, msg: BrokerMessage) -> None:
        number = int(msg.body)
        answer = " * ".join(map(str, prime_factors(number)))
        print(f"{number} = {answer}", flush=True)
        if msg.reply_to is not None:
            consumer.publish(BrokerMessage(msg.reply_to, answer.encode(), None))
