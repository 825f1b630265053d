"""Modules of benches/quic."""
