"""Tags the wheel with the platform of its binary. The Python code suits any interpreter."""

import os

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

# The Linux binaries are static, so they need neither glibc nor musl. Go 1.27 needs macOS 13.
PLATFORMS = {
    "linux_amd64": "manylinux_2_17_x86_64.musllinux_1_1_x86_64",
    "linux_arm64": "manylinux_2_17_aarch64.musllinux_1_1_aarch64",
    "darwin_amd64": "macosx_13_0_x86_64",
    "darwin_arm64": "macosx_13_0_arm64",
    "windows_amd64": "win_amd64",
}


class PlatformHook(BuildHookInterface):
    def initialize(self, version, build_data):
        build_data["pure_python"] = False
        build_data["tag"] = "py3-none-" + PLATFORMS[os.environ["WHEEL_PLATFORM"]]
