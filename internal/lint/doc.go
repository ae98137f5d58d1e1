// Package lint holds the repository checks that golangci-lint cannot express. It consists of tests
// only, and `make lint` runs them. Banned functions and size limits are in .golangci.yml.
//
// The source checks cover imports, layout, goroutines and channels, package variables, names, package
// comments, map iteration in internal/core and the header comments of request handlers. The document
// checks cover links, rule IDs, dependencies and the tables in docs/internals/verification.md. The tests
// also generate docs/reference (`make docs`) and fail if it is out of date.
//
// Each failure states the reason for the rule. If that reason does not apply to your change, change
// the rule in the same commit and explain why.
package lint
