"""With this folder on PYTHONPATH, every Warren process reads over AMQP 1.0, whichever protocol the consumers use.

The kill and conservation tests then judge that protocol without a change.
"""

import sys
from importlib.machinery import PathFinder, SourceFileLoader


class _Loader(SourceFileLoader):
    def exec_module(self, module):
        super().exec_module(module)
        assert module.ProtocolChoice._find_common_protocol
        module.ProtocolChoice._find_common_protocol = lambda _: module.Protocol.AMQP10


class _Finder:
    def find_spec(self, name, path, _target=None):
        if name != "brokers.messages.reading.protocols.choice":
            return None
        spec = PathFinder.find_spec(name, path)
        spec.loader = _Loader(name, spec.origin)
        return spec


sys.meta_path.insert(0, _Finder())
