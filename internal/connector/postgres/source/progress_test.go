package source

import (
	"encoding/binary"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pglogrepl"
)

// replay sends transactions of three changes each, then a keepalive. It returns the new changes, each
// as its commit's LSN plus its number.
func replay(at position, confirmed pglogrepl.LSN, commits ...commit) (written []int, err error) {
	p := progress{position: &at, received: confirmed}
	for _, c := range commits {
		p.begin(c)
		for range 3 {
			isNew, err := p.next()
			if err != nil {
				return written, err
			}
			if isNew {
				p.written(p.changesReceived)
				written = append(written, int(c.LSN)+int(p.changesReceived))
			}
		}
		if err := p.end(c.LSN + 10); err != nil {
			return written, err
		}
	}
	return written, p.reach(1000)
}

// An empty transaction that confirmed the slot past unwritten changes: spiceai/spiceai#11582.
// PostgreSQL 14 sends such a transaction, and later versions send a keepalive instead.
func TestOnlyCommittedPositionsAreConfirmed(t *testing.T) {
	t.Parallel()
	s := &stream{session: &session{inspection: &inspection{Source: &Source{}}, writer: &writer{}}, replication: &replication{}}
	s.position = position{LSN: 90}
	s.committed = s.position
	s.progress = progress{position: &s.position, received: 90}
	s.progress.begin(commit{LSN: 100, Micros: 1})
	s.progress.written(1) // the change is in the open Kafka transaction

	lsn := func(n uint64) string { return string(binary.BigEndian.AppendUint64(nil, n)) }
	data := "w" + strings.Repeat(lsn(0), 3)
	for i, message := range []string{
		data + "C\x00" + lsn(100) + lsn(110) + lsn(0),
		data + "B" + lsn(200) + lsn(0) + "\x00\x00\x00\x07",
		data + "C\x00" + lsn(200) + lsn(210) + lsn(0),
		"k" + lsn(300) + lsn(0) + "\x01",
	} {
		if err := s.handle(t.Context(), []byte(message)); err != nil {
			t.Fatal(err)
		}
		s.confirm()
		if got := s.replication.confirmed.Load(); got != 90 {
			t.Fatalf("after message %d, the slot is confirmed at %d, want 90", i, got)
		}
	}
	s.committed = s.position
	s.confirm()
	if got := s.replication.confirmed.Load(); got != 300 {
		t.Errorf("after the commit, the slot is confirmed at %d, want 300", got)
	}
}

func TestProgress(t *testing.T) {
	t.Parallel()
	a, b, c := commit{100, 1}, commit{110, 2}, commit{200, 3}
	within := position{LSN: b.LSN, Changes: 2, Last: b}
	idle := position{LSN: 150, Last: b}
	for name, test := range map[string]struct {
		at        position
		confirmed pglogrepl.LSN
		commits   []commit
		want      []int // nil if the history has diverged
	}{
		"within a transaction":   {within, 90, []commit{a, b, c}, []int{113, 201, 202, 203}},
		"at its commit":          {within, 110, []commit{b}, []int{113}},
		"before an adjacent one": {position{LSN: 110, Last: a}, 90, []commit{a, b}, []int{111, 112, 113}},
		"after a keepalive":      {idle, 120, []commit{c}, []int{201, 202, 203}},
		"the last one is gone":   {idle, 90, []commit{a}, nil},
		"a later one instead":    {idle, 90, []commit{a, c}, nil},
		"another at its LSN":     {idle, 90, []commit{a, {110, 9}}, nil},
		"one in the idle range":  {idle, 120, []commit{{130, 9}}, nil},
	} {
		got, err := replay(test.at, test.confirmed, test.commits...)
		if !slices.Equal(got, test.want) || errors.Is(err, errDatabaseLostChanges) != (test.want == nil) {
			t.Errorf("%s: got %v, %v", name, got, err)
		}
	}
}
