// Package deploy tests the Dockerfile and the files in deploy/. Run the tests with `make test-deploy`.
//
// They have three levels:
//   - The tools that consume the files validate them.
//   - A network runs the configuration that they produce as ordinary processes, each in a network
//     namespace with its host name. That needs no privileges.
//   - A machine runs Docker and a Kubernetes cluster with one node, in namespaces too. That needs root
//     and Debian's package manager.
package deploy
