"""`Steps` stands in for the neighbors of a component, to test the order of its calls."""

from collections import defaultdict

import trio


class Steps:
    """Records calls as tuples of a name and the arguments."""

    def __init__(self):
        self.calls = []
        self.errors = defaultdict(list)
        """By name, the errors that the next calls raise."""

    @property
    def names(self):
        return [name for name, *_ in self.calls]

    def arguments(self, name):
        return [tuple(arguments) for called, *arguments in self.calls if called == name]

    def function(self, name, result=None):
        """Return a recorded function. A callable `result` is called with the same arguments."""

        def call(*arguments):
            self.calls.append((name, *arguments))
            if self.errors[name]:
                raise self.errors[name].pop(0)
            return result(*arguments) if callable(result) else result

        return call

    def coroutine(self, name, result=None):
        function = self.function(name, result)

        async def call(*arguments):
            await trio.lowlevel.checkpoint()
            return function(*arguments)

        return call
