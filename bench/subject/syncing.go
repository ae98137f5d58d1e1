package subject

import (
	"errors"
	"fmt"
	"io"
)

// Syncing says which brokers have a write on their disks before they acknowledge it. The zero value leaves each
// its default, like SyncMoldau.
type Syncing string

// The values of the flag -sync.
const (
	SyncBoth    Syncing = "both"
	SyncMoldau  Syncing = "moldau"
	SyncNeither Syncing = "neither"
)

var syncingLabels = map[Syncing]string{
	SyncBoth:    "The same promise: Moldau syncs each write by default, and Kafka with flush.messages=1.",
	SyncMoldau:  "Default settings: Moldau syncs each write before it acknowledges it, and Kafka does not.",
	SyncNeither: "No syncs: Kafka has its default, and Moldau's topics opt out.",
}

// AddSyncFlag adds -sync, whose meaning PrintResult then states.
func (f *Flags) AddSyncFlag(byDefault Syncing) {
	f.Sync = byDefault
	f.Var(&f.Sync, "sync", "who syncs each write: both, moldau (the defaults of each) or neither")
}

// Set implements flag.Value.
func (s *Syncing) Set(text string) error {
	if syncingLabels[Syncing(text)] == "" {
		return errors.New("use both, moldau or neither")
	}
	*s = Syncing(text)
	return nil
}

func (s *Syncing) String() string { return string(*s) }

// Label returns a sentence that says who syncs.
func (s Syncing) Label() string { return syncingLabels[s] }

func (s Syncing) writeLabel(out io.Writer) {
	if s != "" {
		fmt.Fprintln(out, s.Label())
	}
}

// settings returns the broker configs of a subject. The baseline may be a build with Kafka's default.
func (s Syncing) settings(name string) []string {
	const key = "log.flush.interval.messages="
	switch {
	case s == SyncNeither && name != "kafka":
		return []string{key + "9223372036854775807"}
	case s == SyncBoth && name != "moldau", s == SyncMoldau && name == "baseline":
		return []string{key + "1"}
	}
	return nil
}
