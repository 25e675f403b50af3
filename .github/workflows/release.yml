# On a tag, if all tests pass: packages for both processors on the release page, the image and the chart.
name: release
on:
  push:
    tags: ["v*"]

jobs:
  tests:
    strategy:
      matrix:
        command: [.ci/run, tests/run long, tests/run release]
    runs-on: ubuntu-24.04
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade tests build the released programs from their commits.
          fetch-depth: 0
      - uses: actions/setup-go@v6
        with:
          go-version: stable
      - name: The tag matches the version, the chart and the changelog
        run: |
          grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
          grep -Fx "version: ${GITHUB_REF_NAME#v}" deploy/helm/hotspare/Chart.yaml
          grep -F "## ${GITHUB_REF_NAME#v} " CHANGELOG.md
      # Network namespaces, test disks and package installs need root.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" ${{ matrix.command }}

  # The code for NEON runs only here.
  arm64:
    runs-on: ubuntu-24.04-arm
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v5
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" tests/run quick

  # .ci/run skips this scan if the advisory database is unreachable. A release must not.
  vulnerabilities:
    runs-on: ubuntu-24.04
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v5
      - run: |
          . deploy/install-tools
          . deploy/rust-tools
          deny=$(rust_tool cargo-deny)
          "$deny" check advisories

  packages:
    needs: [tests, arm64, vulnerabilities]
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
      - run: deploy/package dist
      - run: gh release create "$GITHUB_REF_NAME" --verify-tag --generate-notes || true
        env:
          GH_TOKEN: ${{ github.token }}
      - run: gh release upload "$GITHUB_REF_NAME" dist/* --clobber
        env:
          GH_TOKEN: ${{ github.token }}

  # With the programs of the packages.
  image:
    needs: packages
    runs-on: ubuntu-24.04
    permissions:
      contents: read
      packages: write
      id-token: write
      attestations: write
      artifact-metadata: write
    steps:
      - uses: actions/checkout@v5
      # A registry takes only names in lower case.
      - run: echo "IMAGE=ghcr.io/${GITHUB_REPOSITORY,,}" >>"$GITHUB_ENV"
      - uses: docker/login-action@v3
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ github.token }}
      - run: |
          gh release download "$GITHUB_REF_NAME" --pattern 'hotspare-*.tar.gz' --dir dist
          for processor in x86_64 aarch64; do
            mkdir "dist/$processor"
            tar -xzf dist/hotspare-*-"$processor.tar.gz" --directory "dist/$processor" --strip-components 1
          done
        env:
          GH_TOKEN: ${{ github.token }}
      - id: image
        run: |
          tag=$IMAGE:${GITHUB_REF_NAME#v}
          deploy/image --sbom dist/image.cdx.json "docker://$tag" dist/x86_64/hotspare dist/aarch64/hotspare
          docker buildx imagetools inspect "$tag" --format '{{json .Manifest}}' | jq -r '"digest=" + .digest' >>"$GITHUB_OUTPUT"
      # The first attests who built the image, from which commit; the second what the image is made of.
      - uses: actions/attest@v4
        with:
          subject-name: ${{ env.IMAGE }}
          subject-digest: ${{ steps.image.outputs.digest }}
          push-to-registry: true
      - uses: actions/attest@v4
        with:
          subject-name: ${{ env.IMAGE }}
          subject-digest: ${{ steps.image.outputs.digest }}
          sbom-path: dist/image.cdx.json
          push-to-registry: true
      # The published chart runs the published image, unless its values name another.
      - name: Publish the chart
        run: |
          sed -i -e "/^image:/,/^$/ s|^  registry: .*|  registry: ${IMAGE%/*}|" \
            -e "/^image:/,/^$/ s|^  repository: .*|  repository: ${IMAGE##*/}|" deploy/helm/hotspare/values.yaml
          helm package deploy/helm/hotspare --destination dist
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm push "dist/hotspare-${GITHUB_REF_NAME#v}.tgz" "oci://$IMAGE/charts"
        env:
          GH_TOKEN: ${{ github.token }}
