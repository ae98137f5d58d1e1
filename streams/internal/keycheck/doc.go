// Package keycheck computes the partition of a key, and verifies that keys are where joins and queries
// look for them.
//
// Package plan decides where to check. Repartition topics, queries and the checks all use a [Locator], so
// that they agree. See docs/internals/streams.md.
package keycheck
