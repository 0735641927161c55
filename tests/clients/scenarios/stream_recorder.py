"""A stream client that writes each call and its result into a scenario's transcript."""
import amqp10
from stream_client import Chunk, ConsumerUpdate, StreamClient


class Recorder:
    """Forwards every method to `client`. As in AMQP scenarios, "~" in a name stands for the run's mark."""

    def __init__(self, broker, **options):
        self.broker = broker
        self.client = StreamClient(broker.stream_port, timeout=15, **options)
        self.s = self.client.socket  # The broker closes `s` of each connection when the scenario ends.
        broker.open.append(self)
        self.label = f"c{len(broker.open)}"

    def named(self, value):
        if isinstance(value, str):
            return value.replace("~", self.broker.coder.mark)
        if isinstance(value, list):
            return [self.named(item) for item in value]
        if isinstance(value, dict):
            return {key: self.named(item) for key, item in value.items()}
        return value

    def shown(self, value):
        """The value as text, without what differs from run to run."""
        if isinstance(value, Chunk):
            messages = [(offset, amqp10.body(message)) for offset, message in value.messages]
            return f"Chunk(subscription={value.subscription}, committed={value.committed}, {messages})"
        if isinstance(value, ConsumerUpdate):
            return f"ConsumerUpdate(subscription={value.subscription}, is_active={value.is_active})"
        if isinstance(value, type):
            return value.__name__
        text = repr(value).replace(self.broker.coder.mark, "~")
        return text if len(text) < 250 else f"{text[:30]}... ({len(text)} characters)"

    def __getattr__(self, name):
        def call(*arguments, **options):
            if self.broker.is_for_3 and name == "resolve_offset":
                return None
            try:
                result = getattr(self.client, name)(*map(self.named, arguments), **self.named(options))
            except ConnectionError:
                result = "closed"
            except TimeoutError:
                result = "no answer"
            words = [*map(self.shown, arguments), *(f"{k}={self.shown(v)}" for k, v in options.items())]
            shown = repr(result) if name == "command_versions" else self.shown(result)
            self.broker.lines.append(f"{self.label}.{name}({', '.join(words)}) -> {shown}")
            return result
        return call
