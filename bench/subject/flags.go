package subject

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
)

// Flags are those that the comparisons have in common, and how these tell what they have measured.
type Flags struct {
	Moldau, Only, Heap, Dir string
	Reps                    int
	Quick, Strict           bool

	*flag.FlagSet
	format string
}

// NewFlags makes them for a command. help comes before the list of flags; only are all subjects, or empty where Moldau is the only one; quick
// says what -quick is.
func NewFlags(name, help, only, quick string) *Flags {
	f := &Flags{FlagSet: flag.NewFlagSet(name, flag.ContinueOnError)}
	f.Usage = func() {
		fmt.Fprintf(f.Output(), "%s\nFlags:\n", help)
		f.PrintDefaults()
	}
	f.StringVar(&f.Moldau, "moldau", "", "the binary of Moldau; it is built where none is given")
	if only != "" {
		f.StringVar(&f.Only, "only", only, "which of them")
		f.StringVar(&f.Heap, "heap", "1g", "Java's heap")
	}
	f.StringVar(&f.Dir, "dir", os.TempDir(), "where the data is kept, on a disk")
	f.StringVar(&f.format, "o", "table", "table or json")
	f.IntVar(&f.Reps, "reps", 3, "how often each is measured; medians count")
	f.BoolVar(&f.Quick, "quick", false, quick)
	f.BoolVar(&f.Strict, "strict", false, "exit with code 1 when a bar is missed")
	return f
}

// ParseArgs parses the arguments. bounds are what own flags have to keep to, and kept whether they do. Where there is nothing to run, ok is false and
// code the exit code.
func (f *Flags) ParseArgs(args []string, stdout, stderr io.Writer, constraints string, valid func() bool) (code int, ok bool) {
	f.SetOutput(stderr)
	for _, a := range args {
		if a == "-h" || a == "-help" || a == "--help" {
			f.SetOutput(stdout)
		}
	}
	switch err := f.Parse(args); {
	case errors.Is(err, flag.ErrHelp):
		return 0, false
	case err != nil:
		return 2, false
	case f.NArg() > 0 || f.Reps < 1 || f.format != "table" && f.format != "json" || !valid():
		fmt.Fprintf(stderr, "%s: takes flags only; -reps begins at 1, %s, -o is table or json; see %[1]s --help\n", f.Name(), constraints)
		return 2, false
	}
	return 0, true
}

// Result is everything that was measured.
type Result interface {
	WriteTable(io.Writer) error
	Failed() bool // a bar is missed
}

// PrintResult prints a result, or why there is none, and returns the exit code.
func (f *Flags) PrintResult(r Result, err error, stdout, stderr io.Writer) int {
	switch {
	case err != nil:
	case f.format == "json":
		err = WriteJSON(stdout, r)
	default:
		err = r.WriteTable(stdout)
	}
	if err != nil {
		fmt.Fprintf(stderr, "%s: %v\n", f.Name(), err)
		return 1
	}
	if f.Strict && r.Failed() {
		return 1
	}
	return 0
}
