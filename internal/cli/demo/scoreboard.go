package demo

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"
)

// scoreboard prints the most viewed pages. On a terminal it redraws the table in place; otherwise
// it prints a progress line every second and the table at the end.
type scoreboard struct {
	d          *demo // has the output, the total number of views and the acknowledged records
	terminal   bool
	drawn      int // lines of the table on the screen
	nextUpdate time.Time
}

func newScoreboard(d *demo) *scoreboard {
	s := &scoreboard{d: d}
	if f, ok := d.Stdout.(*os.File); ok {
		info, err := f.Stat()
		s.terminal = err == nil && info.Mode()&os.ModeCharDevice != 0
	}
	return s
}

// erase returns the escape sequence that removes the table from the terminal.
func (s *scoreboard) erase() string {
	if s.drawn == 0 {
		return ""
	}
	defer func() { s.drawn = 0 }()
	return fmt.Sprintf("\x1b[%dA\x1b[J", s.drawn) // moves the cursor up, and clears all below it
}

// logf prints a permanent line above the table.
func (s *scoreboard) logf(format string, args ...any) {
	fmt.Fprintf(s.d.Stdout, s.erase()+format+"\n", args...)
}

// show prints the counts if an update is due. last means that they are final.
func (s *scoreboard) show(counts *countsReader, last bool) {
	now := time.Now()
	if !last && (now.Before(s.nextUpdate) || counts.total == s.d.total) {
		return
	}
	s.nextUpdate = now.Add(250 * time.Millisecond)
	if !s.terminal {
		s.nextUpdate = now.Add(time.Second)
	}
	// a record can be counted before its acknowledgement arrives
	acknowledged := max(s.d.produced.Load(), int64(counts.total))
	progress := fmt.Sprintf("acknowledged %d  counted %d of %d  (%d %%)",
		acknowledged, counts.total, s.d.total, counts.total*100/s.d.total)
	if !s.terminal && !last {
		fmt.Fprintln(s.d.Stdout, progress)
		return
	}
	var b strings.Builder
	b.WriteString(s.erase())
	fmt.Fprintln(&b, progress)
	pages := slices.SortedFunc(maps.Keys(counts.views), func(x, y string) int {
		return cmp.Or(counts.views[y]-counts.views[x], strings.Compare(x, y))
	})
	table := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "PAGE\tVIEWS")
	for _, page := range pages[:min(topPages, len(pages))] {
		fmt.Fprintf(table, "%s\t%d\n", printable(page), counts.views[page])
	}
	_ = table.Flush() // b is an in-memory buffer
	s.drawn = strings.Count(b.String(), "\n")
	fmt.Fprint(s.d.Stdout, b.String())
}

// printable returns a page from the log as text that is safe to print on one line of a terminal.
func printable(page string) string {
	quoted := strconv.Quote(page)
	return fmt.Sprintf("%.70s", quoted[1:len(quoted)-1]) // without the quotes, and at most 70 characters
}
