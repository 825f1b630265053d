"""Parts of benches/scale."""
