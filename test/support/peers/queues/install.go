package main

import (
	"fmt"
	"os/exec"
	"path/filepath"

	"github.com/moldau/moldau/test/support/peers"
)

const rabbitVersion = "4.2.5"

// install downloads a broker into the cache on first use, and returns the directory of its
// programs.
func install(broker string) (string, error) {
	if broker != "rabbitmq" {
		return "", fmt.Errorf("cannot install %q: use rabbitmq", broker)
	}
	dir, err := peers.EnsureCached("conda-rabbitmq-server-"+rabbitVersion, installRabbit)
	return filepath.Join(dir, "env", "bin"), err
}

func installRabbit(dir string) error {
	return runIn(dir, "micromamba", "create", "-y", "-p", filepath.Join(dir, "env"), "-c", "conda-forge",
		"rabbitmq-server="+rabbitVersion)
}

func runIn(dir, program string, args ...string) error {
	command := exec.Command(program, args...)
	command.Dir = dir
	if out, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", program, err, out)
	}
	return nil
}
