# This action has never run on a forge.
name: Prepare the container
description: Adds what the scripts in .ci expect to the Rust image for Debian 12
runs:
  using: composite
  steps:
    # The checkout belongs to the user of the runner, but the container runs as root.
    - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      shell: bash
    - run: rustup component add clippy rustfmt
      shell: bash
    # Installs tools from conda-forge that would take minutes to compile.
    - uses: mamba-org/setup-micromamba@v3
      with:
        micromamba-binary-path: /usr/local/bin/micromamba
        init-shell: none
        generate-run-shell: false
        post-cleanup: none
    # Debian 12 has older releases of all languages.
    - run: .ci/languages /opt/languages && echo /opt/languages/bin >>"$GITHUB_PATH"
      shell: bash
