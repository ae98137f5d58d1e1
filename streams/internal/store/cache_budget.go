package store

import "sync/atomic"

// cacheBudget divides the instance's memory for cached committed entries evenly among its open
// stores. Key-value stores lend each other the part of their shares that they do not use.
type cacheBudget struct {
	bytes      int64 // for all stores together
	openStores atomic.Int64
	lentBytes  atomic.Int64 // the unused parts of shares, which the borrowers divide evenly
	borrowers  atomic.Int64 // the stores that want more than their share
}

// perStore returns one store's share, which is all of the memory while no store is open.
func (c *cacheBudget) perStore() int { return int(c.bytes / max(c.openStores.Load(), 1)) }

// cacheLoan is the number of bytes that a store lends, or the constant borrowing if the store has
// used up its share.
type cacheLoan struct{ atomic.Int64 }

const borrowing = -1

// limitFor updates the loan of a store whose cache holds used bytes, and returns the cache's limit.
// A lender can always grow to its share. The borrowers then shrink at their next commit.
func (c *cacheBudget) limitFor(loan *cacheLoan, used int) int {
	share := c.perStore()
	if used < share {
		c.setLoan(loan, int64(share-used))
		return share
	}
	c.setLoan(loan, borrowing)
	return share + int(c.lentBytes.Load()/max(c.borrowers.Load(), 1))
}

func (c *cacheBudget) setLoan(loan *cacheLoan, bytes int64) {
	previous := loan.Swap(bytes)
	// A store that is borrowing lends nothing.
	c.lentBytes.Add(max(bytes, 0) - max(previous, 0))
	if previous == borrowing && bytes != borrowing {
		c.borrowers.Add(-1)
	} else if previous != borrowing && bytes == borrowing {
		c.borrowers.Add(1)
	}
}
