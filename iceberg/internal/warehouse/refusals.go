package warehouse

import (
	"context"
	"sync"

	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
)

// refusals has the last refused deletion of each table, by name.
type refusals struct{ last sync.Map }

// watch returns files whose refused deletions count for the table name.
func (r *refusals) watch(name string, files table.FSysF) table.FSysF {
	return func(ctx context.Context) (icebergio.IO, error) {
		shared, err := files(ctx)
		stored, isOurs := shared.(*fileIO)
		if err != nil || !isOurs {
			return shared, err
		}
		own := *stored
		own.onRefusal = func(err error) { r.last.Store(name, err) }
		return &own, nil
	}
}

func (r *refusals) TakeRefusal(name string) error {
	last, _ := r.last.LoadAndDelete(name)
	err, _ := last.(error)
	return err
}
