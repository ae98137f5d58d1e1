package subject

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"slices"
)

// Flags holds the flags common to all benchmark commands, and prints results in the selected
// format.
type Flags struct {
	Moldau, Only, Heap, Dir string
	Reps                    int
	Quick, Strict           bool
	Sync                    Syncing // see AddSyncFlag

	*flag.FlagSet
	format   string
	repsName string // of the flag that sets Reps
	keptGiB  int
}

// OnlyMoldau is the list of subjects of a command that measures no other broker.
const OnlyMoldau = ""

// NewFlags returns the flags for the command name. help is printed before the flag list. only is
// the default list of subjects, which are the brokers to measure, or OnlyMoldau. quick is the help
// text of -quick.
func NewFlags(name, help, only, quick string) *Flags {
	f := newFlags(name, help, "reps")
	if only != OnlyMoldau {
		f.StringVar(&f.Only, "only", only, "comma-separated subjects to measure")
		f.StringVar(&f.Heap, "heap", "1g", "JVM heap size")
	}
	f.IntVar(&f.Reps, f.repsName, 3, "number of repetitions; the median is reported")
	f.BoolVar(&f.Quick, "quick", false, quick)
	f.BoolVar(&f.Strict, "strict", false, "exit with code 1 if a target is missed")
	return f
}

// NewRoundFlags is NewFlags for a command without targets, whose subjects take turns in -rounds.
func NewRoundFlags(name, help string) *Flags {
	f := newFlags(name, help, "rounds")
	f.IntVar(&f.Reps, f.repsName, 10, "runs of each subject in each workload; an interval needs at least 6")
	return f
}

func newFlags(name, help, repsName string) *Flags {
	f := &Flags{FlagSet: flag.NewFlagSet(name, flag.ContinueOnError), repsName: repsName}
	f.Usage = func() {
		fmt.Fprintf(f.Output(), "%s\nFlags:\n", help)
		f.PrintDefaults()
	}
	f.StringVar(&f.Moldau, "moldau", "", "path of the Moldau binary; built from source if empty")
	f.StringVar(&f.Dir, "dir", os.TempDir(), "directory for the data; must be on a disk")
	f.StringVar(&f.format, "o", "table", "table or json")
	f.IntVar(&f.keptGiB, "keep-gib", 0, "GiB of free memory that a virtual machine must not return to its host")
	return f
}

// WantsJSON reports whether the result is to be printed as JSON.
func (f *Flags) WantsJSON() bool { return f.format == "json" }

// SetDefault changes the default of one of the common flags.
func (f *Flags) SetDefault(name, value string) {
	if err := f.Set(name, value); err != nil {
		panic(err)
	}
	f.Lookup(name).DefValue = value
}

// ParseArgs parses args, and applies -keep-gib. valid checks the command's own flags, and constraints
// describes them in the error message. If there is nothing to run, ok is false and code is the exit code.
func (f *Flags) ParseArgs(
	args []string, stdout, stderr io.Writer, constraints string, valid func() bool,
) (code int, ok bool) {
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
	case f.NArg() > 0 || f.Reps < 1 || !slices.Contains([]string{"table", "json"}, f.format) || !valid():
		fmt.Fprintf(stderr,
			"%s: takes flags only; -%s must be at least 1, %s, -o must be table or json; see %[1]s --help\n",
			f.Name(), f.repsName, constraints)
		return 2, false
	}
	if err := KeepFreeMemory(int64(f.keptGiB) << 30); err != nil {
		fmt.Fprintf(stderr, "%s: -keep-gib: %v\n", f.Name(), err)
		return 1, false
	}
	return 0, true
}

// Result is the outcome of a benchmark command.
type Result interface {
	WriteTable(io.Writer) error
	Failed() bool // reports whether a target was missed
}

// PrintResult prints r, or err if it is not nil, and returns the exit code.
func (f *Flags) PrintResult(r Result, err error, stdout, stderr io.Writer) int {
	switch {
	case err != nil:
	case f.WantsJSON():
		f.Sync.writeLabel(stderr)
		err = WriteJSON(stdout, r)
	default:
		f.Sync.writeLabel(stdout)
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
