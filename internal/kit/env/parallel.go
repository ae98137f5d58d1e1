package env

import "sync"

// Parallel calls fn with each number below n, on so many goroutines at a time, and returns when all that were called have
// returned. After an error none is called any more; the first error is returned.
func (e Env) Parallel(name string, n, workers int, fn func(i int) error) error {
	var mu sync.Mutex
	next, firstErr := 0, error(nil)
	nextIndex := func() (i int, ok bool) {
		mu.Lock()
		defer mu.Unlock()
		i, ok = next, next < n && firstErr == nil
		next++
		return i, ok
	}
	var wg sync.WaitGroup
	for range min(workers, n) {
		wg.Add(1)
		e.Go(name, func() { // ends when there is no number left
			defer wg.Done()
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
