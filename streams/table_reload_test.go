package streams

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/proto/offsetmeta"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/serde"
)

func lookingUp[V any](kind string) *Builder {
	b := NewBuilder()
	var table Table[string, V]
	switch kind {
	case "TableSource":
		table = TableSource(b, "accounts", serde.String, serde.JSON[V]())
	case "RepartitionInputs":
		table = TableSource(b.RepartitionInputs(), "accounts", serde.String, serde.JSON[V]())
	case "ToTable":
		table = Source(b, "accounts", serde.String, serde.JSON[V]()).ToTable()
	case "rekeyed":
		table = MapKeys(Source(b, "accounts", serde.String, serde.JSON[V]()), strings.ToLower).ToTable()
	case "mapped":
		table = TableSource(b.UseJSON(), "accounts", serde.String, serde.JSON[V]())
		table = MapTable(table, func(v V) V { return v }, Materialized("mapped"))
	case "versioned":
		table = TableSource(b, "accounts", serde.String, serde.JSON[V](), Versioned(time.Hour))
	case "counted":
		table = TableSource(b, "accounts", serde.String, serde.JSON[V]())
		table.ToStream().GroupByKey().Count()
	}
	JoinTable(stringSource(b, "in"), table, func(_ string, row V) string { return fmt.Sprint(row) }).To("out")
	return b
}

func TestTableGetsNewFieldsByTheAdvisedCommands(t *testing.T) {
	t.Parallel()
	const advice = "`moldau group seek app --topic accounts --to start` and `moldau streams accept app`"
	for _, kind := range []string{"TableSource", "RepartitionInputs", "ToTable", "rekeyed", "mapped"} {
		for change, after := range map[string]*Builder{
			"added":    lookingUp[struct{ Region, Tier string }](kind),
			"replaced": lookingUp[struct{ Tier string }](kind),
		} {
			t.Run(kind+"/"+change, func(t *testing.T) {
				s := newTestApp(t, lookingUp[struct{ Region string }](kind), 1, "accounts", "in", "out")
				s.sendAll("accounts", `k={"Region":"north","Tier":"gold"}@1`)
				s.sendAll("in", "k=v@2")
				s.processAll()
				if err := s.upgrade(after); strings.Count(fmt.Sprint(err), advice) != 1 {
					t.Fatalf("got error %v", err)
				}

				s.cluster.EditOffsets(application, func(o *cluster.Offset) {
					if o.Topic == "accounts" {
						o.Offset = 0
						o.Metadata = offsetmeta.Move(o.Metadata)
					}
					o.Metadata = offsetmeta.Accept(o.Metadata)
				})
				s.sendAll("in", "k=v@3")
				if err := s.upgrade(after); err != nil {
					t.Fatalf("after the commands, got error %v", err)
				}
				if got := s.values("out"); len(got) != 2 || !strings.Contains(got[1], "gold") {
					t.Errorf("the lookups found %v", got)
				}
			})
		}
	}
}

func TestReloadIsNotAdvisedWhereItIsWrong(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"versioned", "counted"} {
		s := newTestApp(t, lookingUp[struct{ Region string }](kind), 1, "accounts", "in", "out")
		s.sendAll("accounts", `k={"Region":"north","Tier":"gold"}@1`)
		s.processAll()
		err := s.upgrade(lookingUp[struct{ Region, Tier string }](kind))
		if !strings.Contains(fmt.Sprint(err), "To fill it in, use a new application ID") {
			t.Errorf("%s: got error %v", kind, err)
		}
	}
}

func TestSeekPastARecordIsNoReload(t *testing.T) {
	t.Parallel()
	s := newTestApp(t, lookingUp[struct{ Region string }]("TableSource"), 1, "accounts", "in", "out")
	s.sendAll("accounts", `k={"Region":"north"}@1`)
	s.processAll()
	s.cluster.EditOffsets(application, func(o *cluster.Offset) {
		o.Metadata = offsetmeta.Accept(offsetmeta.Move(o.Metadata))
	})
	if err := s.upgrade(lookingUp[struct{ Area string }]("TableSource")); !strings.Contains(fmt.Sprint(err), "region") {
		t.Errorf("got error %v", err)
	}
}
