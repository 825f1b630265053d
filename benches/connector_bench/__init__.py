"""Modules of `benches/connectors`."""
