package main

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"
)

// scoreboard prints the most viewed pages: redrawn in place on a terminal, elsewhere a line of progress now and then.
type scoreboard struct {
	d          *demo
	terminal   bool
	drawn      int // lines of the table on the screen
	nextUpdate time.Time
}

func newScoreboard(d *demo) *scoreboard {
	s := &scoreboard{d: d}
	if f, ok := d.stdout.(*os.File); ok {
		info, err := f.Stat()
		s.terminal = err == nil && info.Mode()&os.ModeCharDevice != 0
	}
	return s
}

// erase is what removes the table from the screen.
func (s *scoreboard) erase() string {
	if s.drawn == 0 {
		return ""
	}
	defer func() { s.drawn = 0 }()
	return fmt.Sprintf("\x1b[%dA\x1b[J", s.drawn)
}

// logf prints a line that stays, above the table.
func (s *scoreboard) logf(format string, args ...any) {
	fmt.Fprintf(s.d.stdout, s.erase()+format+"\n", args...)
}

func (s *scoreboard) show(counts *countsReader, last bool) {
	now := s.d.now()
	if !last && (now.Before(s.nextUpdate) || counts.total == s.d.lines) {
		return
	}
	s.nextUpdate = now.Add(250 * time.Millisecond)
	if !s.terminal {
		s.nextUpdate = now.Add(time.Second)
	}
	acknowledged := max(s.d.produced.Load(), int64(counts.total)) // a record that was counted is written, whether or not the producer knows yet
	progress := fmt.Sprintf("acknowledged %d  counted %d of %d  (%d %%)", acknowledged, counts.total, s.d.lines, counts.total*100/s.d.lines)
	if !s.terminal && !last {
		fmt.Fprintln(s.d.stdout, progress)
		return
	}
	var b strings.Builder
	b.WriteString(s.erase())
	fmt.Fprintln(&b, progress)
	pages := slices.SortedFunc(maps.Keys(counts.views), func(x, y string) int {
		return cmp.Or(counts.views[y]-counts.views[x], strings.Compare(x, y))
	})
	var rows [][]string
	for _, page := range pages[:min(demoTop, len(pages))] {
		rows = append(rows, []string{page, fmt.Sprint(counts.views[page])})
	}
	writeTable(&b, []string{"PAGE", "VIEWS"}, rows)
	s.drawn = strings.Count(b.String(), "\n")
	fmt.Fprint(s.d.stdout, b.String())
}
