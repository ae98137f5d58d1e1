// Command simulate runs the cluster simulator. See docs/simulator.md.
//
//	simulate -seed 7        run one seed and print its trace; the same as make sim SEED=7
//	simulate -seeds 20000   run the seeds from 1 on all cores; the same as make sim SEEDS=20000
//	simulate -cost          print the cost of the control plane by cluster size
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
	"sync/atomic"
	"time"

	"github.com/moldau/moldau/internal/sim"
)

func main() {
	seed := flag.Uint64("seed", 1, "the seed to trace, or with -seeds the first seed")
	seeds := flag.Uint64("seeds", 0, "the number of seeds to run")
	workers := flag.Int("workers", runtime.GOMAXPROCS(0), "the number of seeds to run at a time")
	cost := flag.Bool("cost", false, "print the cost of heartbeats, metadata and failover at 3, 30 and 300 brokers")
	flag.Parse()
	var err error
	switch {
	case *cost:
		err = sim.WriteCosts(os.Stdout, 3, 30, 300)
	case *seeds > 0:
		err = runMany(*seed, *seeds, max(*workers, 1))
	default:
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
func runMany(first, count uint64, workers int) error {
	debug.SetGCPercent(800) // a run keeps little memory, so the default would collect constantly
	type result struct {
		seed     uint64
		coverage sim.Coverage
		err      error
	}
	results := make(chan result)
	var started atomic.Uint64
	var running sync.WaitGroup
	defer running.Wait()
	for range workers {
		running.Go(func() {
			for n := started.Add(1); n <= count; n = started.Add(1) {
				r := result{seed: first + n - 1}
				r.coverage, r.err = sim.Run(r.seed, nil)
				results <- r
			}
		})
	}
	var total sim.Coverage
	failed, start := 0, time.Now()
	for done, reported := uint64(1), start; done <= count; done++ {
		r := <-results
		total.Add(&r.coverage)
		if r.err != nil {
			failed++
			summary, _, _ := strings.Cut(r.err.Error(), "\n")
			fmt.Printf("seed %d failed %s\n", r.seed, summary)
		}
		if time.Since(reported) >= progressInterval || done == count {
			reported = time.Now()
			fmt.Printf("%d of %d seeds in %v, %d failed\n", done, count, time.Since(start).Round(time.Second), failed)
		}
	}
	fmt.Print(&total)
	if failed > 0 {
		return fmt.Errorf("%d of %d seeds failed; trace one with make sim SEED=N", failed, count)
	}
	return nil
}
