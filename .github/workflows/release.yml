# Signs and publishes packages, image, chart and manual for a tag; see broker/docs/internals/releasing.md.
# This workflow is checked with actionlint, but has never run on a forge.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

defaults:
  run:
    # Unlike the default shell, this one fails if any command of a pipe does.
    shell: bash

jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - name: Compare the tag with Cargo.toml and the changelog
        run: |
          version=${GITHUB_REF_NAME#v}
          grep -Fx "version = \"$version\"" Cargo.toml || { echo "::error::Cargo.toml has another version than $version"; exit 1; }
          grep -Fx "## $version" CHANGELOG.md || { echo "::error::CHANGELOG.md doesn't list $version as released"; exit 1; }

  ci:
    needs: version
    uses: ./.github/workflows/ci.yml

  advisories:
    needs: version
    uses: ./.github/workflows/advisories.yml

  packages:
    needs: version
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - name: Install cross compilers and emulators
        run: |
          apt-get update
          apt-get install --yes --no-install-recommends qemu-user-static \
            gcc-aarch64-linux-gnu libc6-dev-arm64-cross gcc-arm-linux-gnueabihf libc6-dev-armhf-cross
      - run: .github/release/make dist
      - name: List the components of the binaries and images
        run: |
          python3 .github/release/sbom.py dist "${GITHUB_REF_NAME#v}"
          cd dist
          sha256sum ./*.cdx.json >>SHA256SUMS
      - uses: actions/upload-artifact@v7
        with:
          name: packages
          path: dist
          if-no-files-found: error

  single-broker:
    needs: version
    strategy:
      matrix:
        include:
          - { system: macos-15, name: macos-arm64, ending: "", flags: "" }
          # With the C runtime inside, the program needs no other file.
          - { system: windows-2025, name: windows-amd64, ending: .exe, flags: -C target-feature=+crt-static }
    runs-on: ${{ matrix.system }}
    timeout-minutes: 90
    env:
      NAME: ${{ matrix.name }}
      ENDING: ${{ matrix.ending }}
      RUSTFLAGS: ${{ matrix.flags }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100
      - name: Build and start the program
        run: |
          cargo build --release --locked --package dunlin
          file=dist/dunlin-${GITHUB_REF_NAME#v}-$NAME$ENDING
          mkdir dist
          cp "target/release/dunlin$ENDING" "$file"
          "$file" check
      - uses: actions/upload-artifact@v7
        with:
          name: single-broker-${{ matrix.name }}
          path: dist
          if-no-files-found: error

  files:
    needs: [ci, advisories, packages, single-broker]
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
      id-token: write
      attestations: write
    env:
      REGISTRY: ${{ vars.IMAGE_REGISTRY }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: packages
          path: dist
      - uses: actions/download-artifact@v8
        with:
          pattern: single-broker-*
          merge-multiple: true
          path: dist
      - uses: actions/download-artifact@v8
        with:
          name: manual
          path: manual
      - name: Pack the chart and the manual
        run: |
          version=${GITHUB_REF_NAME#v}
          if [ -n "$REGISTRY" ]; then
            sed -i "s|^  repository: dunlin$|  repository: $REGISTRY/dunlin|" helm/values.yaml
            grep -F "$REGISTRY/dunlin" helm/values.yaml
          fi
          sed -i "s|runbook_url: \"|&$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/|" helm/files/alerts.yaml
          grep -F "$GITHUB_REF_NAME/broker/docs/" helm/files/alerts.yaml
          cp helm/files/alerts.yaml dist
          helm package helm --destination dist
          tar -czf "dist/dunlin-$version-manual.tar.gz" manual
          cd dist
          sha256sum ./alerts.yaml "./dunlin-$version.tgz" "./dunlin-$version-manual.tar.gz" ./dunlin-*-{macos,windows}-* >>SHA256SUMS
      - uses: actions/upload-artifact@v7
        with:
          name: chart
          path: dist/*.tgz
          if-no-files-found: error
      # Signs with the identity of this workflow, so there is no key to keep. Private repositories would need GitHub Enterprise Cloud.
      - name: Sign the files
        if: ${{ !github.event.repository.private }}
        uses: actions/attest@v4
        with:
          subject-path: dist/*
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          changelog=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md
          gh release create "$GITHUB_REF_NAME" dist/* --verify-tag --title "Dunlin ${GITHUB_REF_NAME#v}" \
            --notes "Read the [changelog]($changelog) before you upgrade."

  registry:
    needs: files
    if: vars.IMAGE_REGISTRY != ''
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      id-token: write
      attestations: write
    env:
      REGISTRY: ${{ vars.IMAGE_REGISTRY }}
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: packages
      - uses: actions/download-artifact@v8
        with:
          name: chart
      - name: Log in
        env:
          USERNAME: ${{ vars.REGISTRY_USERNAME }}
          PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: |
          docker login "${REGISTRY%%/*}" --username "$USERNAME" --password-stdin <<<"$PASSWORD"
          helm registry login "${REGISTRY%%/*}" --username "$USERNAME" --password-stdin <<<"$PASSWORD"
      - name: Push the image and the chart
        id: push
        run: |
          version=${GITHUB_REF_NAME#v}
          image=$REGISTRY/dunlin:$version
          for architecture in amd64 arm64 armv7; do
            skopeo copy "oci-archive:dunlin-$version-image-$architecture.tar" "docker://$image-$architecture"
          done
          docker buildx imagetools create --tag "$image" "$image"-{amd64,arm64,armv7}
          helm push "dunlin-$version.tgz" "oci://$REGISTRY/charts" 2>&1 | tee pushed.txt
          image_digest=$(docker buildx imagetools inspect "$image" --format '{{json .Manifest}}' | jq --exit-status --raw-output .digest)
          chart_digest=$(grep -oP '^Digest: \Ksha256:[0-9a-f]{64}' pushed.txt)
          printf 'image=%s\nchart=%s\n' "$image_digest" "$chart_digest" >>"$GITHUB_OUTPUT"
      # The signatures are stored on the forge, so they work with any registry.
      - name: Sign the image
        if: ${{ !github.event.repository.private }}
        uses: actions/attest@v4
        with:
          subject-name: ${{ env.REGISTRY }}/dunlin
          subject-digest: ${{ steps.push.outputs.image }}
      - name: Sign the chart
        if: ${{ !github.event.repository.private }}
        uses: actions/attest@v4
        with:
          subject-name: ${{ env.REGISTRY }}/charts/dunlin
          subject-digest: ${{ steps.push.outputs.chart }}

  site:
    needs: files
    if: vars.PUBLISH_MANUAL == 'true'
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.deploy.outputs.page_url }}
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: manual
          path: manual
      - uses: actions/upload-pages-artifact@v5
        with:
          path: manual
      - uses: actions/deploy-pages@v5
        id: deploy
