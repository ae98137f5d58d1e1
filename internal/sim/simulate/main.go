// Command simulate runs the cluster simulator. See docs/internals/simulator.md.
//
//	simulate -seed 7        run one seed and print its trace; the same as make sim SEED=7
//	simulate -seeds 20000   run the seeds from 1 on all cores; the same as make sim SEEDS=20000
package main

import (
	"bufio"
	"flag"
	"fmt"
	"os"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/sim"
)

func main() {
	seed := flag.Uint64("seed", 1, "the seed to trace, or with -seeds the first seed")
	seeds := flag.Int("seeds", 0, "the number of seeds to run")
	workers := flag.Int("workers", runtime.GOMAXPROCS(0), "the number of seeds to run at a time")
	flag.Parse()
	var err error
	if *seeds > 0 {
		err = runMany(*seed, *seeds, max(*workers, 1))
	} else {
		err = runOne(*seed)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "simulate:", err)
		os.Exit(1)
	}
}

func runOne(seed uint64) error {
	out := bufio.NewWriter(os.Stdout)
	coverage, err := sim.Run(seed, out)
	fmt.Fprint(out, &coverage)
	if err != nil {
		_ = out.Flush() // the violation is the error to report
		return fmt.Errorf("seed %d failed %w", seed, err)
	}
	return out.Flush()
}

const progressInterval = 10 * time.Second

// runMany runs count seeds from first, and prints the failures and the total coverage.
func runMany(first uint64, count, workers int) error {
	debug.SetGCPercent(800) // a run keeps little memory, so the default would collect constantly
	var (
		mu           sync.Mutex
		total        sim.Coverage
		done, failed int
	)
	start := time.Now()
	reported := start
	_ = env.Real().Parallel("simulation", count, workers, func(i int) error { // a failure does not stop the others
		seed := first + uint64(i)
		coverage, err := sim.Run(seed, nil)
		mu.Lock()
		defer mu.Unlock()
		total.Add(&coverage)
		if err != nil {
			failed++
			summary, _, _ := strings.Cut(err.Error(), "\n")
			fmt.Printf("seed %d failed %s\n", seed, summary)
		}
		done++
		if time.Since(reported) >= progressInterval || done == count {
			reported = time.Now()
			fmt.Printf("%d of %d seeds in %v, %d failed\n", done, count, time.Since(start).Round(time.Second), failed)
		}
		return nil
	})
	fmt.Print(&total)
	if failed > 0 {
		return fmt.Errorf("%d of %d seeds failed; trace one with make sim SEED=N", failed, count)
	}
	return nil
}
