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
	command := exec.Command("micromamba", "create", "-y", "-p", filepath.Join(dir, "env"), "-c", "conda-forge",
		"rabbitmq-server="+rabbitVersion)
	if out, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("micromamba: %w\n%s", err, out)
	}
	return nil
}
