name: Prepare the Debian container
description: Prepares a privileged Debian 12 container and the runner's kernel for `.ci/run`.

runs:
  using: composite
  steps:
    - run: .ci/prepare-runner
      shell: bash
    # Without br_netfilter, a pod cannot reach another through a Service. AppArmor restricts user namespaces.
    - run: |
        apt-get install -y -q --no-install-recommends kmod
        modprobe --dirname /host/usr br_netfilter
        sysctl --ignore kernel.apparmor_restrict_unprivileged_userns=0
      shell: bash
    - uses: mamba-org/setup-micromamba@f457c30a868e4760d3a6fcea5f25dc655b8edf39 # v3.2.1
      with:
        init-shell: none
        generate-run-shell: false
        post-cleanup: none
