// Command pageviews generates a web access log in the combined format from a seed.
package main

import (
	"flag"
	"fmt"
	"io"
	"os"

	"github.com/moldau/moldau/examples/pageviews"
)

const usage = `pageviews writes a web access log in the combined format: the same seed, the same log.

Usage:
  pageviews [-n lines] [-seed number] [-o file]

Examples:
  pageviews -n 1000000 -o access.log
  pageviews -n 5 -seed 42
  pageviews -n 100000 | awk '{n[$7]++} END{for (p in n) print n[p], p}' | sort -rn | head

Flags:
`

func main() { os.Exit(run(os.Args[1:], os.Stdout, os.Stderr)) }

// run returns the exit code: 0 for success, 1 for failure and 2 for a usage error.
func run(args []string, stdout, stderr io.Writer) int {
	flags := flag.NewFlagSet("pageviews", flag.ContinueOnError)
	flags.SetOutput(stderr)
	flags.Usage = func() {
		fmt.Fprint(flags.Output(), usage)
		flags.PrintDefaults()
	}
	lines := flags.Int("n", 1_000_000, "number of lines")
	seed := flags.Uint64("seed", 1, "random seed")
	path := flags.String("o", "-", "the file to write, - for standard output")
	for _, a := range args {
		if a == "-h" || a == "-help" || a == "--help" {
			flags.SetOutput(stdout)
		}
	}
	switch err := flags.Parse(args); {
	case err == flag.ErrHelp:
		return 0
	case err != nil:
		return 2
	case flags.NArg() > 0 || *lines < 0:
		fmt.Fprintln(stderr, "pageviews: no arguments are allowed, and -n must not be negative; see pageviews --help")
		return 2
	}
	if err := write(*path, stdout, *seed, *lines); err != nil {
		fmt.Fprintln(stderr, "pageviews:", err)
		return 1
	}
	return 0
}

func write(path string, stdout io.Writer, seed uint64, lines int) error {
	if path == "-" {
		return pageviews.Generate(stdout, seed, lines)
	}
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	if err := pageviews.Generate(f, seed, lines); err != nil {
		_ = f.Close() // report the first error
		return err
	}
	return f.Close()
}
