// Package batchtest checks that a topology gives the answer of a batch job. It contains only tests.
//
// They generate topologies and their input from a seed, run them on one to three instances, and
// compare the output with a separate evaluation of the whole input. `make topologies` tries many
// more seeds than `go test`. The name of a subtest is its seed:
//
//	go test -run 'TestInMemory/^4711$' -topologies 4712
package batchtest
