package env

import "sync"

// Parallel calls fn for each i in [0, n) on up to workers goroutines and waits for them. workers
// must be positive unless n is 0. After an error it starts no further calls and returns the first
// error. name identifies the goroutines in profiles.
func (e Env) Parallel(name string, n, workers int, fn func(i int) error) error {
	var mu sync.Mutex
	var next int       // the next index to hand out; guarded by mu
	var firstErr error // guarded by mu
	nextIndex := func() (i int, ok bool) {
		mu.Lock()
		defer mu.Unlock()
		i = next
		ok = next < n && firstErr == nil
		next++
		return i, ok
	}
	var wg sync.WaitGroup
	for range min(workers, n) {
		e.Spawn(&wg, name, func() { // exits when no index is left
			for i, ok := nextIndex(); ok; i, ok = nextIndex() {
				if err := fn(i); err != nil {
					mu.Lock()
					if firstErr == nil {
						firstErr = err
					}
					mu.Unlock()
				}
			}
		})
	}
	wg.Wait()
	return firstErr
}
