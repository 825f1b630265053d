"""Tools that generate, check and build the manual. `broker/docs/generate` and `.ci/docs` run them."""
