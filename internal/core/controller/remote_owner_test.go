package controller

import (
	"testing"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/schema"
)

// A broker whose metadata is behind reports its own cluster's heartbeats and claims.
func TestChangeOwner(t *testing.T) {
	owner := ident.UUID{7}
	beat := func(sequence int64, nonce uint64) schema.Heartbeat {
		return schema.Heartbeat{Owner: owner, Sequence: sequence, Nonce: nonce}
	}
	own := beat(5, 1)
	lost := func(generation int64) []schema.Claim {
		return []schema.Claim{{Topic: tieredID, Generation: generation}}
	}
	for name, test := range map[string]struct {
		change   schema.OwnerChange
		want     schema.Heartbeat
		readOnly bool
	}{
		"next":               {schema.OwnerChange{Owner: owner, Next: beat(6, 2)}, beat(6, 2), false},
		"competing proposal": {schema.OwnerChange{Owner: owner, Next: beat(5, 2)}, own, false},
		"own heartbeat":      {schema.OwnerChange{Owner: owner, Rival: own}, own, false},
		"earlier heartbeat":  {schema.OwnerChange{Owner: owner, Rival: beat(4, 2)}, own, false},
		"equal sequence":     {schema.OwnerChange{Owner: owner, Rival: beat(5, 2)}, schema.Heartbeat{}, true},
		"later heartbeat":    {schema.OwnerChange{Owner: owner, Rival: beat(6, 2)}, schema.Heartbeat{}, true},
		"lost claim":         {schema.OwnerChange{Owner: owner, Lost: lost(0)}, own, true},
		"other generation":   {schema.OwnerChange{Owner: owner, Lost: lost(1)}, own, false},
		"unknown owner ID":   {schema.OwnerChange{Lost: lost(0)}, own, false},
	} {
		c := newTieredCluster(t)
		c.alter("t", tiered, "")
		c.apply(metadata.SetHeartbeat(own))
		c.apply(ChangeOwner(c.im, &test.change, nil)...)
		if got := c.im.Heartbeat(); got != test.want || c.im.Owns(tieredID) == test.readOnly {
			t.Errorf("%s: got %+v and %+v", name, got, c.im.Ownership(tieredID))
		}
	}
}

func TestOnlyATakeoverFromTheOriginalReleasesUntieredTopics(t *testing.T) {
	original := schema.Heartbeat{Owner: ident.UUID{7}, Sequence: 1}
	other := schema.Heartbeat{Owner: ident.UUID{8}, Sequence: 1}
	unseen := schema.Heartbeat{Owner: original.Owner}
	for _, former := range []schema.Heartbeat{original, other, unseen, {}} {
		c := newTieredCluster(t)
		c.alter("t", tiered, "")
		plain := ident.TopicID{99}
		c.apply(&schema.Topic{Name: "plain", ID: plain}, metadata.SetHeartbeat(original))
		c.apply(DisownAsCopy(c.im, nil)...)
		if !c.im.Ownership(plain).ReadOnly {
			t.Fatal("the copy may tier a topic of its original")
		}
		c.attach("t", errcode.None, schema.RemoteAttach{
			Replace:    true,
			Partitions: make([]schema.RemoteAttachPartition, 1),
			Takeover:   schema.Ownership{Generation: 1, Former: former},
		})
		if got := c.im.Ownership(plain); got.ReadOnly == (former == original) {
			t.Errorf("after a takeover from %v, the topic has %+v", former.Owner, got)
		}
	}
}

func TestNextGrace(t *testing.T) {
	var none schema.Grace
	after := func(elapsedMs int64) schema.Grace { return schema.Grace{Active: true, ElapsedMs: elapsedMs} }
	disputed := schema.Grace{Active: true, ElapsedMs: 9, Disputed: true}
	for name, test := range map[string]struct {
		before schema.Grace
		step   schema.GraceStep
		want   schema.Grace
	}{
		"no gap":             {none, schema.GraceStep{Disputed: true, LengthMs: 10}, none},
		"gap":                {none, schema.GraceStep{FollowsGap: true, ElapsedMs: 2, LengthMs: 10}, after(0)},
		"second gap":         {after(9), schema.GraceStep{FollowsGap: true, LengthMs: 10}, after(0)},
		"turned off":         {none, schema.GraceStep{FollowsGap: true}, none},
		"running":            {after(7), schema.GraceStep{ElapsedMs: 2, LengthMs: 10}, after(9)},
		"end":                {after(9), schema.GraceStep{ElapsedMs: 2, LengthMs: 10}, none},
		"dispute at the end": {after(9), schema.GraceStep{Disputed: true, ElapsedMs: 2, LengthMs: 10}, disputed},
		"dispute is deleted": {disputed, schema.GraceStep{ElapsedMs: 2, LengthMs: 10}, disputed},
		"operator ends it":   {disputed, schema.GraceStep{Disputed: true}, none},
	} {
		if got := nextGrace(test.before, test.step); got != test.want {
			t.Errorf("%s: got %+v, want %+v", name, got, test.want)
		}
	}
}
