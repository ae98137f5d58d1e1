package csvrows

import (
	"io"
	"strings"
)

// Package csv either refuses a quote inside an unquoted cell, as in 27" monitor, or also accepts a quoted cell
// that is not closed, which would swallow the following rows. Such quotes are therefore hidden from it.

// Neither byte occurs in UTF-8.
const (
	hiddenQuote = 0xff
	invalidByte = 0xfe // replaces a hiddenQuote of the file itself
)

// quoteHider replaces the quotes inside unquoted cells.
type quoteHider struct {
	in        io.Reader
	delimiter byte // the last of its encoding
	place     place
	hasHidden bool
}

type place int

const (
	beforeText place = iota // of a cell; also after the quote that may end one
	inUnquotedCell
	inQuotedCell
)

func newQuoteHider(in io.Reader, delimiter rune) *quoteHider {
	text := string(delimiter)
	return &quoteHider{in: in, delimiter: text[len(text)-1]}
}

func (h *quoteHider) Read(b []byte) (int, error) {
	n, err := h.in.Read(b)
	for i, c := range b[:n] {
		if c == hiddenQuote {
			b[i] = invalidByte
		}
		switch {
		case h.place == inQuotedCell:
			if c == '"' {
				h.place = beforeText
			}
		case c == h.delimiter || c == '\n':
			h.place = beforeText
		case c == '"' && h.place == beforeText:
			h.place = inQuotedCell
		case c == '"':
			b[i] = hiddenQuote
			h.hasHidden = true
		case c != ' ':
			h.place = inUnquotedCell
		}
	}
	return n, err
}

func (h *quoteHider) restore(cells []string) {
	for i := 0; h.hasHidden && i < len(cells); i++ {
		cells[i] = strings.ReplaceAll(cells[i], string([]byte{hiddenQuote}), `"`)
	}
}
