"""Parts of benches/growth."""
