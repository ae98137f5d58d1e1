package csvrows

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"io"
	"slices"
	"strings"
)

// layout is how a file separates its cells, and where its table begins.
type layout struct {
	delimiter  rune
	headerLine int // the header is the first row from this line on
	titleLines int
}

var (
	errTwoDelimiters = errors.New("two characters could separate the columns; name the right one with --delimiter")
	errMayBeTitle    = errors.New("this line has fewer cells than the next, so it may be a title; " +
		"name the line of the header with --header-line")
	errMayBeWideTitle = errors.New("an empty line sets this one off from a row of words, so it may be a title; " +
		"name the line of the header with --header-line")
)

// sampleLines is the number of lines from which the layout is inferred.
const sampleLines = 40

func inferLayout(in *bufio.Reader, o Options) (layout, error) {
	text, err := peekLines(in, sampleLines)
	if err != nil {
		return layout{}, err
	}
	firstLine := o.HeaderLine
	candidates := []rune{',', ';', '\t'}
	first, _, _ := bytes.Cut(text, []byte("\n"))
	if named, ok := bytes.CutPrefix(bytes.TrimRight(first, "\r"), []byte("sep=")); ok && len(named) == 1 {
		candidates = []rune{rune(named[0])} // Excel's way to name the delimiter
		firstLine = max(firstLine, 2)
	}
	if o.Delimiter != 0 {
		candidates = []rune{o.Delimiter}
	}
	var samples []sample
	for _, delimiter := range candidates {
		samples = append(samples, newSample(text, delimiter, firstLine))
	}
	slices.SortStableFunc(samples, compareSamples)
	best := samples[0]
	if len(samples) > 1 && best.width > 1 && compareSamples(best, samples[1]) == 0 {
		return layout{}, &Error{Line: 1, Err: errTwoDelimiters}
	}
	if o.HeaderLine > 0 {
		return layout{delimiter: best.delimiter, headerLine: o.HeaderLine}, nil
	}
	if o.Columns != nil { // the only header is a line with sep=
		return layout{delimiter: best.delimiter, headerLine: max(firstLine-1, 0)}, nil
	}
	return best.findHeader(firstLine)
}

// peekLines returns the first n lines, or as many as there are or as fit the buffer.
func peekLines(in *bufio.Reader, n int) ([]byte, error) {
	for {
		text, err := in.Peek(in.Buffered() + 1)
		if err == nil {
			text, err = in.Peek(in.Buffered())
		}
		if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, bufio.ErrBufferFull) {
			return nil, err
		}
		lines, size := 0, 0
		for line := range bytes.Lines(text) {
			lines++
			if lines > n {
				return text[:size], nil
			}
			size += len(line)
		}
		if err != nil {
			return text, nil
		}
	}
}

// sample is the start of a file, divided at one delimiter.
type sample struct {
	delimiter rune
	rows      []sampleRow // those that are not empty
	width     int         // the most common number of cells
	regular   int         // the rows of that width, or 0 if that is 1
}

type sampleRow struct {
	line, cells, filled int
	// lacksOnlyFirst holds for the header of pandas, whose index has no name.
	lacksOnlyFirst bool
	hasDigits      bool
}

func newSample(text []byte, delimiter rune, firstLine int) sample {
	s := sample{delimiter: delimiter}
	rows := newCSVReader(bytes.NewReader(text), delimiter)
	rows.LazyQuotes = true // the sample may end inside a cell
	counts := map[int]int{}
	for {
		cells, err := rows.Read()
		if err != nil {
			break
		}
		line, _ := rows.FieldPos(0)
		if filled := countFilled(cells); filled > 0 && line >= firstLine {
			s.rows = append(s.rows, sampleRow{
				line:           line,
				cells:          len(cells),
				filled:         filled,
				lacksOnlyFirst: cells[0] == "" && filled == len(cells)-1,
				hasDigits:      slices.ContainsFunc(cells, hasDigits),
			})
			counts[len(cells)]++
			if counts[len(cells)] >= counts[s.width] { // a later row is less likely to be a title
				s.width = len(cells)
			}
		}
	}
	if s.width > 1 {
		s.regular = counts[s.width]
	}
	return s
}

func hasDigits(cell string) bool { return strings.ContainsAny(cell, "0123456789") }

func countFilled(cells []string) (filled int) {
	for _, cell := range cells {
		if !isBlank(cell) {
			filled++
		}
	}
	return filled
}

// compareSamples puts the more likely delimiter first.
func compareSamples(a, b sample) int {
	return cmp.Or(cmp.Compare(b.regular, a.regular), cmp.Compare(b.width, a.width))
}

// findHeader skips the rows at the top that fill at most half of the table's width.
func (s sample) findHeader(firstLine int) (layout, error) {
	filledMax := 0
	for _, row := range s.rows {
		filledMax = max(filledMax, row.filled)
	}
	width := min(s.width, filledMax)
	header := slices.IndexFunc(s.rows, func(row sampleRow) bool { return row.filled > width/2 || row.lacksOnlyFirst })
	if header == 0 && s.mayHaveWideTitle() {
		return layout{}, &Error{Line: s.rows[0].line, Err: errMayBeWideTitle}
	}
	if header <= 0 {
		return layout{delimiter: s.delimiter, headerLine: firstLine}, nil
	}
	// Two cells directly below a single one may be a list of names with commas, such as "Smith, Ann".
	above, row := s.rows[header-1], s.rows[header]
	if isSetOff := row.line > above.line+1 || above.cells == row.cells; width <= 2 && !isSetOff {
		return layout{}, &Error{Line: above.line, Err: errMayBeTitle}
	}
	return layout{delimiter: s.delimiter, headerLine: row.line, titleLines: row.line - 1}, nil
}

// mayHaveWideTitle notices a title with as many commas as the header, such as "Report, March 2026".
func (s sample) mayHaveWideTitle() bool {
	if len(s.rows) < 3 {
		return false
	}
	header, first := s.rows[1], s.rows[2]
	isSetOff := header.line > s.rows[0].line+1 && first.line == header.line+1
	return isSetOff && !header.hasDigits && first.hasDigits
}
