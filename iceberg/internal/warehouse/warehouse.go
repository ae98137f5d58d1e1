// Package warehouse loads, creates and commits Iceberg tables, in a directory, a bucket or a REST catalog.
//
// All files go through package objectstore, which syncs them and has the broker's handling of buckets.
// A failed commit never has the error table.ErrCommitFailed, after which iceberg-go would retry it or
// delete its files: a request that was repeated on its way conflicts with its own first attempt.
package warehouse

import (
	"context"
	"errors"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
)

// ErrConflict means that the table has changed since it was loaded. The commit may still have succeeded.
var ErrConflict = errors.New("another writer has changed the table")

// Warehouse is a set of tables. It is safe for concurrent use.
type Warehouse interface {
	// Load returns the current version of a table, or catalog.ErrNoSuchTable.
	Load(ctx context.Context, name string) (*table.Table, error)
	// Create creates a table, or returns ErrConflict if it exists.
	Create(ctx context.Context, name string, d Definition) error
	// TakeRefusal returns the last deletion of a table's files that the store has refused since the
	// previous call, or nil. Such a file only takes space, so no operation fails because of it.
	TakeRefusal(name string) error
	Close() error
}

// Definition describes a new table.
type Definition struct {
	Schema     *iceberg.Schema
	Spec       *iceberg.PartitionSpec
	Properties iceberg.Properties
}
