package env

import "sync"

// Mutex is the partition lock, the only lock that is held across a disk write. It is a distinct
// type so that the simulator can replace it with a channel: a goroutine blocked on a sync.Mutex
// would hang synctest.Wait.
type Mutex struct{ sync.Mutex }
