package process

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
)

// ServeCommand returns the command that runs `moldau serve` from binary. Each config is "key=value",
// and a later one overrides an earlier one.
func ServeCommand(binary string, configs ...string) *exec.Cmd {
	args := []string{"serve"}
	for _, config := range configs {
		args = append(args, "--set", config)
	}
	command := exec.Command(binary, args...)
	command.Env = Environment()
	return command
}

// Environment returns this process's environment without the variables that a broker would read as
// configuration.
func Environment() []string {
	return slices.DeleteFunc(os.Environ(), func(variable string) bool {
		isConfig := strings.HasPrefix(variable, "MOLDAU_") || strings.HasPrefix(variable, "KAFKA_")
		return isConfig || strings.HasPrefix(variable, "CLUSTER_ID=")
	})
}

// ModuleRoot returns the root directory of this repository, which must contain the working directory.
func ModuleRoot() (string, error) {
	root, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "github.com/moldau/moldau").Output()
	if err != nil {
		return "", fmt.Errorf("this command must run inside the Moldau repository: %w", err)
	}
	return strings.TrimSpace(string(root)), nil
}
