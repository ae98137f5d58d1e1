package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"
	"unicode"

	"golang.org/x/term"
)

// print writes a command's result to standard output. It encodes v with -o json and calls text
// otherwise.
func (c *cli) print(v any, text func(w io.Writer)) error {
	if c.output == "json" {
		enc := json.NewEncoder(c.stdout)
		enc.SetIndent("", "  ")
		enc.SetEscapeHTML(false)
		return enc.Encode(v)
	}
	var b strings.Builder
	text(&b)
	_, err := io.WriteString(c.stdout, b.String())
	return err
}

// newColumnWriter aligns tab-separated cells, with two spaces between the columns.
func newColumnWriter(w io.Writer) *tabwriter.Writer {
	return tabwriter.NewWriter(w, 0 /* minwidth */, 0 /* tabwidth */, 2 /* padding */, ' ', 0 /* flags */)
}

// writeTable writes a header and rows in aligned columns.
func writeTable(w io.Writer, header []string, rows [][]string) {
	tw := newColumnWriter(w)
	fmt.Fprintln(tw, strings.Join(header, "\t"))
	for _, row := range rows {
		cells := make([]string, len(row))
		for i, cell := range row {
			cells[i] = printable(cell)
		}
		fmt.Fprintln(tw, strings.Join(cells, "\t"))
	}
	_ = tw.Flush() // w is an in-memory buffer or the standard error
}

// writeFields writes alternating names and values as two aligned columns.
func writeFields(w io.Writer, pairs ...string) {
	tw := newColumnWriter(w)
	for i := 0; i+1 < len(pairs); i += 2 {
		fmt.Fprintf(tw, "%s\t%s\n", pairs[i], printable(pairs[i+1]))
	}
	_ = tw.Flush() // w is an in-memory buffer
}

// printable quotes text if it has control characters. Any client can choose the name of a group or its own
// ID, and must not be able to forge a row or to send commands to an operator's terminal.
func printable(text string) string {
	if strings.ContainsFunc(text, unicode.IsControl) {
		return strconv.Quote(text)
	}
	return text
}

// formatInts returns ns as a comma-separated list, or "-" if it is empty.
func formatInts(ns []int32) string {
	if len(ns) == 0 {
		return "-"
	}
	s := make([]string, len(ns))
	for i, n := range ns {
		s[i] = strconv.Itoa(int(n))
	}
	return strings.Join(s, ",")
}

// formatOptional formats *n, or returns "-" if n is nil.
func formatOptional(n *int64) string {
	if n == nil {
		return "-"
	}
	return strconv.FormatInt(*n, 10)
}

// formatBytes formats a byte count with a binary unit such as KiB or MiB.
func formatBytes(n float64) string {
	units := []string{"B", "KiB", "MiB", "GiB", "TiB", "PiB"}
	i := 0
	for n >= 1024 && i < len(units)-1 {
		n /= 1024
		i++
	}
	if i == 0 {
		return fmt.Sprintf("%.0f B", n)
	}
	return fmt.Sprintf("%.1f %s", n, units[i])
}

// formatOptionalBytes formats *n, or returns "-" if n is nil.
func formatOptionalBytes(n *int64) string {
	if n == nil {
		return "-"
	}
	return formatBytes(float64(*n))
}

// formatSeconds formats d in seconds with two decimals.
func formatSeconds(d time.Duration) string { return fmt.Sprintf("%.2f s", d.Seconds()) }

// progress prints the status of a long-running command. On a terminal each update overwrites the
// previous one; otherwise each update is a new line.
type progress struct {
	w        io.Writer
	terminal bool
	shown    bool
}

func newProgress(w io.Writer) *progress { return &progress{w: w, terminal: isTerminal(w)} }

func (p *progress) show(line string) {
	p.shown = true
	if p.terminal {
		fmt.Fprintf(p.w, "\r\x1b[K%s", line) // returns to the start of the line and erases it
		return
	}
	fmt.Fprintln(p.w, line)
}

// clear erases the status line from the terminal. Call it before writing other output.
func (p *progress) clear() {
	if p.terminal && p.shown {
		fmt.Fprint(p.w, "\r\x1b[K")
	}
	p.shown = false
}

// isTerminal reports whether w, a reader or a writer, is a terminal. /dev/null is not.
func isTerminal(w any) bool {
	f, ok := w.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}
