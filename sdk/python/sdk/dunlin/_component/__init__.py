"""Adapter between the SDK and the bindings that componentize-py generates. Only `dunlin plugin build` imports it.

The build imports `auth` or `acl`, and stores the interpreter's memory in the component. Each instance starts from that
snapshot, and cannot read files.
"""

# The snapshot needs this module in any case. Compiling it takes megabytes, which the modules after it can reuse.
import inspect  # noqa: F401
