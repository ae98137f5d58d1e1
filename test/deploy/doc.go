// Package deploy validates the files in deploy/ with the tools that consume them, and runs the
// configuration that they produce as real processes, each in a network namespace with its host name.
// No container engine, Kubernetes or systemd is involved. Run the tests with `make test-deploy`.
package deploy
