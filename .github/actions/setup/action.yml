name: Set up
description: Installs Go, Python, Java, Node.js and micromamba on Ubuntu, and lets the tests create user namespaces.
runs:
  using: composite
  steps:
    - uses: actions/setup-go@v6
      with:
        go-version: "1.27"
        check-latest: true
        cache-dependency-path: "**/go.sum"
    - uses: actions/setup-python@v6
      with: {python-version-file: .python-version}
    - uses: actions/setup-java@v5
      with: {distribution: temurin, java-version: "25"}
    - uses: actions/setup-node@v6
      with: {node-version: "26"}
    - uses: mamba-org/setup-micromamba@v2
    - run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      shell: bash
